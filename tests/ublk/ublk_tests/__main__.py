"""Boots a host, makes it a cluster as the guide does, and runs the tests."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from cloud.suite import run_tests
from machine.guest import Machine, create_network
from machine.image import make_root_image

PACKAGE = Path(__file__).parent
CHECKOUT = PACKAGE.parents[2]
UNITS = (".service", ".slice", ".timer")
SET_UP = """
systemctl stop multipathd.socket multipathd iscsid.socket iscsid
ldconfig
systemd-sysusers ashlar.conf
systemd-tmpfiles --create ashlar.conf
ashlar init --address 127.0.0.1 --no-dashboard --start
truncate --size=4G /var/lib/osd.img
ashlar osd create --disk "$(losetup --find --show --direct-io=on /var/lib/osd.img)" --start
ashlar pool create default --replicas 1
uname --kernel-release
ashlar device check
"""


def installation(root: Path) -> dict[str, str | Path]:
    """The program, the libraries that the guest's Debian lacks, and the units."""
    program, stripped, systemd = str(shutil.which("ashlar")), Path.home() / "ashlar", CHECKOUT / "integrations/systemd"
    subprocess.run(["strip", "-o", stripped, program], check=True)
    libraries = map(Path, re.findall(r"=> (/\S+)", subprocess.check_output(["ldd", program], text=True)))
    directory = "usr/lib/x86_64-linux-gnu"
    return {
        "/usr/bin/ashlar": stripped,
        **{f"/{directory}/{it.name}": it for it in libraries if not (root / directory / it.name).exists()},
        **{f"/usr/lib/systemd/system/{it.name}": it for it in systemd.iterdir() if it.suffix in UNITS},
        "/usr/lib/sysusers.d/ashlar.conf": systemd / "ashlar.sysusers",
        "/usr/lib/tmpfiles.d/ashlar.conf": systemd / "ashlar.tmpfiles",
    }


def main(root: str, fsx: str, logs: str, pattern: str) -> bool:
    create_network()
    files = {
        **installation(Path(root)),
        "/usr/bin/fsx": Path(fsx),
        "/opt/AshlarPlugin.pm": CHECKOUT / "integrations/proxmox/PVE/Storage/Custom/AshlarPlugin.pm",
        "/usr/lib/udev/rules.d/59-ashlar-proxmox.rules": CHECKOUT / "integrations/proxmox/59-ashlar-proxmox.rules",
        "/opt/csi_calls.py": CHECKOUT / "tests/csi_calls.py",
        "/opt/plugin-call.pl": PACKAGE.parent / "plugin-call.pl",
        "/opt/verifying_writer.py": CHECKOUT / "tests/machine/verifying_writer.py",
    }
    image = make_root_image(Path(root), Path.home() / "host.img", files)
    with Machine("host", 1, image, Path(logs), memory_mib=1024, cpus=2) as machine:
        machine.wait_until_ready()
        try:
            print(machine.run(SET_UP), flush=True)
            return run_tests(PACKAGE, pattern)
        finally:
            Path(logs, "host-journal.log").write_text(machine.run("journalctl --output=short-precise"))


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]))
