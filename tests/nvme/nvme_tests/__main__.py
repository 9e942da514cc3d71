"""Starts a cluster and a host, and runs the tests. The namespaces of tests/nvme/run end the cluster."""

import os
import sys
from pathlib import Path

from cloud.processes import Site
from cloud.suite import run_tests
from machine.guest import Machine, create_network
from machine.image import emulator, make_root_image

from . import cluster
from .host import FIRST

PACKAGE = Path(__file__).parent
SET_UP = """
systemctl stop multipathd.socket multipathd iscsid.socket iscsid
# On one slow CPU, the initiator's worker spins for seconds if it preempts a task that is sending a command.
echo none >/sys/kernel/debug/sched/preempt
modprobe --all nvme-tcp tls
systemctl restart tlshd
uname --kernel-release
nvme version
"""


def boot(root: Path, logs: Path) -> Machine:
    files: dict[str, str | Path] = {
        "/etc/nvme/hostnqn": FIRST.nqn,
        "/etc/nvme/hostid": FIRST.id,
        "/opt/tests": PACKAGE.parent / "guest",
        "/opt/tests/verifying_writer.py": PACKAGE.parents[1] / "machine/verifying_writer.py",
        **{f"/boot/{config.name}": config for config in emulator().glob("boot/config-*")},
    }
    if blktests := os.environ["ASHLAR_TEST_BLKTESTS"]:
        files["/opt/blktests"] = Path(blktests)
    return Machine("host", 1, make_root_image(root, Path.home() / "host.img", files), logs, memory_mib=768)


def main(root: str, logs: str, pattern: str) -> bool:
    create_network()
    with boot(Path(root), Path(logs)) as machine:
        cluster.start(Site(Path.home(), Path(logs)))
        machine.wait_until_ready()
        print(machine.run(SET_UP), flush=True)
        try:
            return run_tests(PACKAGE, pattern)
        finally:
            Path(logs, "host-journal.log").write_text(machine.run("journalctl --output=short-precise"))


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]))
