"""Gives each test its own guest ids, and access to the disks' contents."""

import itertools
import unittest
from pathlib import Path

from .node import PVE1, FailedError, Node, ashlar

MIB = 1 << 20
_vmids = itertools.count(100, 10)


def volume(volid: str) -> str:
    return "guests." + volid.removeprefix("tank:").split("/")[-1]


def holders(volid: str) -> list[str]:
    return sorted(it["gateway"] for it in ashlar("volume", "show", volume(volid))["attachments"])


def listed(vmid: int) -> dict[str, int]:
    return {it["volid"]: it["size"] for it in PVE1.call("vdisk_list", "tank", vmid)["tank"]}


def stream(data: bytes) -> bytes:
    return len(data).to_bytes(8, "little") + data


def write(volid: str, data: bytes) -> None:
    Path("data").write_bytes(data)
    PVE1.call("activate_volumes", [volid])
    PVE1.shell('qemu-img convert -n -f raw -O raw data "$1"', PVE1.call("path", volid))


def read(volid: str, snapshot: str | None = None, node: Node = PVE1) -> bytes:
    node.call("activate_volumes", [volid], snapshot)
    node.shell('qemu-img convert -f raw -O raw "$1" data', node.call("path", volid, snapshot))
    return Path("data").read_bytes()


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.vmid = next(_vmids)

    def allocate(self, kib: int = 1024, suffix: str | None = None, storage: str = "tank") -> str:
        return str(PVE1.call("vdisk_alloc", storage, self.vmid, "raw", suffix and f"vm-{self.vmid}-{suffix}", kib))

    def wrap_command(self, script: str) -> None:
        """Replaces `ashlar` on pve1 with a script, which finds the binary at ./real."""
        Path("wrapper").write_text(f"#!/bin/bash\n{script}\n")
        PVE1.shell("chmod +x wrapper; touch real; mount -B /usr/bin/ashlar real; mount -B wrapper /usr/bin/ashlar")
        self.addCleanup(PVE1.shell, "umount /usr/bin/ashlar real")

    def assert_refused(self, reason: str, function: str, *arguments: object, node: Node = PVE1) -> None:
        self.assertRaisesRegex(FailedError, reason, node.call, function, *arguments)
