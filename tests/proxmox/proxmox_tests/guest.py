"""A QEMU process that runs guest.s from the block device options that the plugin returns."""

import itertools
import json
import socket
import subprocess
from typing import Any

from cloud.processes import TIMEOUT_SECONDS, wait_until
from machine.guest import bare_qemu

from .node import LOGS, Node

_numbers = itertools.count(1)


def blockdev(node: Node, volid: str, name: str) -> dict[str, object]:
    node.call("activate_volumes", [volid])
    return {"driver": "raw", "node-name": name, "file": node.call("qemu_blockdev_options", volid, "10.0", {})}


def disk_options(node: Node, volid: str, is_legacy: bool) -> list[str]:
    """Returns the options of qemu-server, which uses -drive for machine versions below 10.0."""
    if is_legacy:
        node.call("activate_volumes", [volid])
        return ["-drive", f"file={node.call('path', volid)},if=none,id=disk,format=raw,aio=threads,detect-zeroes=on"]
    top = {"driver": "throttle", "node-name": "disk", "throttle-group": "limits", "file": blockdev(node, volid, "raw")}
    return ["-object", "throttle-group,id=limits", "-blockdev", json.dumps(top)]


class Guest:
    def __init__(self, node: Node, vmid: int, volid: str, *options: str, is_legacy: bool = False) -> None:
        self._console = LOGS / f"guest-{next(_numbers)}.log"
        command = [
            *(*node.enter, *bare_qemu(), "-m", "16", "-debugcon", f"file:{self._console}", *options),
            *(
                "-pidfile",
                f"/run/qemu-server/{vmid}.pid",
                "-qmp",
                f"unix:/run/qemu-server/{vmid}.qmp,server=on,wait=off",
            ),
            *disk_options(node, volid, is_legacy),
            *("-object", "iothread,id=io", "-device", "virtio-blk-pci,drive=disk,id=vda,iothread=io"),
        ]
        ours, theirs = socket.socketpair()
        with ours, theirs:
            command += ["-chardev", f"socket,id=monitor,fd={theirs.fileno()}", "-mon", "monitor,mode=control"]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()])
            ours.settimeout(TIMEOUT_SECONDS)
            self._monitor = ours.makefile("rwb")
        self.execute("qmp_capabilities")

    def execute(self, command: str, arguments: dict[str, object] | None = None) -> Any:
        self._monitor.write(json.dumps({"execute": command, "arguments": arguments or {}}).encode())
        self._monitor.flush()
        reply = next(it for it in map(json.loads, self._monitor) if "return" in it or "error" in it)
        assert "return" in reply, reply
        return reply["return"]

    def writes(self) -> int:
        return self._console.read_text().count(".")

    def verify(self) -> None:
        """Waits for further writes. The guest must never have seen an error or wrong data."""
        goal = self._console.stat().st_size + 5
        wait_until("the guest's writes", lambda: self._console.stat().st_size >= goal, 0.1)
        assert set(self._console.read_text()) == {"."}, self._console.read_text()

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()
        self._monitor.close()
