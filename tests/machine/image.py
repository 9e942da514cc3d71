"""Builds the disk images of a machine on the host, where copying is not slowed by emulation."""

import os
import re
import shutil
import subprocess
import tempfile
import textwrap
from collections.abc import Mapping
from pathlib import Path

ISCSI_PAGE = Path(__file__).parents[2] / "docs/guide/iscsi.md"
# Images are sparse and never outlive a test, so they are large and have no journal.
MAKE_FILE_SYSTEM = ("mke2fs", "-q", "-F", "-t", "ext4", "-O", "^has_journal,^metadata_csum", "-d")
IMAGE_SIZE = "16G"

BOOT_TARGET = """\
[Unit]
Requires=basic.target
Wants=iscsid.service multipathd.service machine-agent.service
"""
# Debian's unit gives up if udev is slow to report the port.
AGENT_SERVICE = """\
[Unit]
After=iscsid.service multipathd.service
[Service]
ExecStart=sh -c 'exec qemu-ga --path /dev/vport*p1'
Environment=HOME=/root
"""
DEFAULT_FILES = {
    "/etc/systemd/system/machine.target": BOOT_TARGET,
    "/etc/systemd/system/machine-agent.service": AGENT_SERVICE,
    "/etc/systemd/system.conf.d/slow.conf": "[Manager]\nDefaultTimeoutStartSec=600\n",
    "/etc/modules-load.d/storage.conf": "iscsi_tcp\nsd_mod\nscsi_dh_alua\ndm_multipath\ndm_service_time\n",
    "/etc/resolv.conf": "",
}
# Each of these costs seconds under emulation. An empty unit file masks the unit.
MASKED_UNITS = (
    "ldconfig.service",
    "modprobe@drm.service",
    "modprobe@efi_pstore.service",
    "systemd-binfmt.service",
    "systemd-hwdb-update.service",
    "systemd-journal-catalog-update.service",
    "systemd-random-seed.service",
    "systemd-sysusers.service",
    "timers.target",
    "tmp.mount",
)


def emulator() -> Path:
    """The directory that `need_emulator` of tests/machine/install has filled."""
    return Path(os.environ["MACHINE_EMULATOR"])


def documented_multipath_conf() -> str:
    (block,) = re.findall(r"^    defaults \{\n(?:    .*\n)+", ISCSI_PAGE.read_text(), re.MULTILINE)
    return textwrap.dedent(block)


def make_disk(directory: Path, image: Path) -> Path:
    subprocess.run([*MAKE_FILE_SYSTEM, directory, image, IMAGE_SIZE], stdout=subprocess.DEVNULL, check=True)
    return image


def make_root_image(root: Path, image: Path, files: Mapping[str, str | Path]) -> Path:
    """Packs `root` and `files`, which maps paths in the guest to text, or to a file or directory to copy."""
    additions: dict[str, str | Path] = {
        **DEFAULT_FILES,
        **{f"/etc/systemd/system/{unit}": "" for unit in MASKED_UNITS},
        "/etc/multipath.conf": documented_multipath_conf(),
        "/usr/lib/modules": emulator() / "usr/lib/modules",
        **files,
    }
    with tempfile.TemporaryDirectory() as scratch:
        layer, merged = Path(scratch, "layer"), Path(scratch, "merged")
        merged.mkdir()
        for path, content in additions.items():
            # A directory in the layer would hide the root's link of the same name.
            _add(layer / re.sub(r"^/(?=(bin|sbin|lib|lib64)/)", "/usr/", path).lstrip("/"), content)
        subprocess.run(["mount", "-t", "overlay", "-o", f"lowerdir={layer}:{root}", "overlay", merged], check=True)
        try:
            return make_disk(merged, image)
        finally:
            subprocess.run(["umount", merged], check=True)


def _add(destination: Path, content: str | Path) -> None:
    destination.parent.mkdir(parents=True, exist_ok=True)
    if isinstance(content, str):
        destination.write_text(content)
    elif content.is_dir():
        shutil.copytree(content, destination, symlinks=True, dirs_exist_ok=True)
    else:
        shutil.copy(content, destination)
