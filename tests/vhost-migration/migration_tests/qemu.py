"""One QEMU process of the guest, with its monitor and its console."""

import itertools
import json
import os
import socket
import subprocess
from pathlib import Path
from typing import Any

from cloud.processes import TIMEOUT_SECONDS, wait_until
from machine.guest import KERNEL_OPTIONS, _qemu

LOGS = Path(os.environ["LOGS"])
MEMORY = "128M"
_numbers = itertools.count(1)


class GuestFailed(AssertionError):
    """The guest found wrong data or got an I/O error, or QEMU exited."""


class Qemu:
    def __init__(self, disk: Path, incoming: socket.socket | None = None) -> None:
        """Boots the guest, or receives it from `incoming`."""
        self._console = LOGS / f"qemu-{next(_numbers)}.log"
        ours, theirs = socket.socketpair()
        command = [
            *_qemu(),
            *("-initrd", os.environ["GUEST_INITRD"], "-append", KERNEL_OPTIONS, "-serial", "stdio"),
            *("-m", MEMORY, "-object", f"memory-backend-memfd,id=mem,size={MEMORY},share=on"),
            *("-machine", "q35,memory-backend=mem"),
            *("-chardev", f"socket,id=disk,path={disk},reconnect-ms=100", "-device", "vhost-user-blk-pci,chardev=disk"),
            *("-chardev", f"socket,id=monitor,fd={theirs.fileno()}", "-mon", "monitor,mode=control"),
        ]
        descriptors = [theirs.fileno()]
        if incoming:
            command += ["-incoming", f"fd:{incoming.fileno()}"]
            descriptors.append(incoming.fileno())
        with ours, theirs, self._console.open("a") as console:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=console, stderr=console, pass_fds=descriptors
            )
            ours.settimeout(TIMEOUT_SECONDS)
            self._monitor = ours.makefile("rwb")
        self.execute("qmp_capabilities")

    def execute(self, command: str, arguments: dict[str, object] | None = None) -> Any:
        self._monitor.write(json.dumps({"execute": command, "arguments": arguments or {}}).encode())
        self._monitor.flush()
        for reply in map(json.loads, self._monitor):
            if "error" in reply:
                raise RuntimeError(f"{command} failed: {reply['error']['desc']}")
            if "return" in reply:
                return reply["return"]
        raise GuestFailed(f"QEMU exited during {command}; see {self._console}")

    def wait_for_migration(self, expected: str) -> None:
        ends = ("completed", "cancelled", "failed")
        wait_until("the end of the migration", lambda: self.execute("query-migrate")["status"] in ends, 0.05)
        result = self.execute("query-migrate")
        assert result["status"] == expected, result

    def verify(self) -> None:
        """Waits until the guest has passed a whole round that began after this call."""
        # The line of an earlier round may still be on its way, and another round may have begun.
        goal = self._rounds() + 3
        wait_until(f"the guest's progress in {self._console}", lambda: self._rounds() >= goal, 0.05)

    def _rounds(self) -> int:
        console = self._console.read_text(errors="replace").rpartition("\n")[0]
        if "FAILED" in console or self._process.poll() is not None:
            raise GuestFailed(f"{self._console}:\n{console[-2000:]}")
        return console.count("round passed")

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()
        self._monitor.close()
