"""Follows the guide's main example on three nodes, and runs the tests. The namespaces of the script end them."""

import os
import re
import sys
from pathlib import Path

from cloud.suite import run_tests
from proxmox_guide import guide_steps

from .node import NODES, PVE1, PVE2, PVE3, shell

MACHINE = """
mount -t tmpfs -o mode=755 tmpfs /run
umount --lazy /sys/fs/cgroup
mount -t cgroup2 -o "$CGROUP_OPTIONS" cgroup2 /sys/fs/cgroup
ip link add switch up type bridge
"""
# Loop devices belong to no namespace, so those of a failed test would outlive it.
DETACH = """
losetup --noheadings --output NAME,BACK-FILE | awk -v pool="$1" 'index($2, pool) { print $1 }' | xargs -r losetup -d
"""
PLACES = {"pve1": [PVE1], "pve2 and pve3": [PVE2, PVE3], "every node": list(NODES)}


def follow_guide(pool: str) -> None:
    tokens: list[str] = []
    for place, commands in guide_steps():
        # The nodes can see this machine's disks.
        script = commands.replace("--all-available", "--disk /var/lib/ashlar/disk --size 1GiB").replace("guests", pool)
        for node in PLACES.get(place, []):
            print(f"{node.name}# {script}", end="", flush=True)
            own = script.replace("TOKEN", tokens.pop(0)) if "TOKEN" in script else script
            tokens += re.findall(r"echo (\S{20,}) \| ashlar join", node.shell(f"exec 2>&1; {own}"))


def main(usr: str, pattern: str) -> bool:
    pool = f"guests{os.urandom(4).hex()}"
    shell(MACHINE)
    try:
        for node in NODES:
            node.install(usr)
            node.boot()
        follow_guide(pool)
        return run_tests(Path(__file__).parent, pattern)
    finally:
        shell(DETACH, f"/{pool}.")
        for node in filter(lambda node: node.is_on(), NODES):
            Path(os.environ["LOGS"], f"{node.name}.log").write_text(node.shell("journalctl"))
            node.pull_plug()


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]))
