"""Guests that keep a volume under verified writes, and fail at the first error."""

import random
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Any

from binaries import TIMEOUT_SECONDS
from checks import BLOCK, eventually, require
from nbd_client import NbdClient
from nvme_client import StatusError, io_queue

BLOCKS, STRIDE = 256, 1 << 20
"""One block of each MiB is used, so that the writes reach many placement groups."""
PAUSE_SECONDS = 0.05
PROMPT = b"qemu-io> "


@dataclass
class Disk:
    """Each block is filled with one byte, because that is what qemu-io can write and check."""

    fill: Callable[[int, int], object]
    holds: Callable[[int, int], bool]


def disk_of(read: Callable[[int, int], bytes], write: Callable[[int, bytes], None]) -> Disk:
    return Disk(
        lambda offset, byte: write(offset, bytes([byte]) * BLOCK),
        lambda offset, byte: read(offset, BLOCK) == bytes([byte]) * BLOCK,
    )


class Load:
    """Checks each block before it overwrites it, and all blocks at the end."""

    def __init__(self, name: str, connect: Callable[[], AbstractContextManager[Disk]], may_reconnect: bool) -> None:
        self.name, self.writes, self.longest_pause = name, 0, 0.0
        self._connect, self._may_reconnect = connect, may_reconnect
        self._contents = [0] * BLOCKS
        self._unacknowledged: tuple[int, int] | None = None
        self._acknowledged_at = time.monotonic()
        self._random = random.Random(name)
        self._error: Exception | None = None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def wait_for_writes(self) -> None:
        goal = self.writes + 10
        eventually(lambda: require(self._error or self.writes >= goal, f"the writes through {self.name} are stalled"))
        self._raise_error()

    def stop(self) -> None:
        self._stop.set()

    def join(self) -> None:
        self._thread.join(TIMEOUT_SECONDS)
        require(not self._thread.is_alive(), f"{self.name} hangs")
        self._raise_error()
        print(f"{self.name}: {self.writes} verified writes, longest pause {self.longest_pause:.1f} s", flush=True)

    def _raise_error(self) -> None:
        if self._error:
            raise RuntimeError(f"the load through {self.name} has failed") from self._error

    def _run(self) -> None:
        while not self._error:
            try:
                with self._connect() as disk:
                    return self._use(disk)
            except ConnectionError as error:
                if not self._may_reconnect or time.monotonic() > self._acknowledged_at + TIMEOUT_SECONDS:
                    self._error = error
                time.sleep(PAUSE_SECONDS)
            except Exception as error:
                self._error = error

    def _use(self, disk: Disk) -> None:
        while self._unacknowledged or not self._stop.wait(PAUSE_SECONDS):
            if not self._unacknowledged:
                block = self._random.randrange(BLOCKS)
                self._check(disk, block)
                self._unacknowledged = block, self._contents[block] % 255 + 1
            block, byte = self._unacknowledged
            disk.fill(block * STRIDE, byte)
            self._contents[block], self._unacknowledged, now = byte, None, time.monotonic()
            self.longest_pause, self._acknowledged_at = max(self.longest_pause, now - self._acknowledged_at), now
            self.writes += 1
        for block in range(BLOCKS):
            self._check(disk, block)

    def _check(self, disk: Disk, block: int) -> None:
        require(disk.holds(block * STRIDE, self._contents[block]), f"{self.name} has wrong data in block {block}")


@contextmanager
def nbd(port: int, export: str) -> Iterator[Disk]:
    with NbdClient(port, export) as client:
        yield disk_of(client.read, client.write)


@contextmanager
def nvme(portal: str, subsystem: str) -> Iterator[Disk]:
    is_connected = False
    try:
        with io_queue(portal, subsystem, "nqn.2026-01.test.upgrade:host") as queue:
            is_connected = True
            yield disk_of(lambda offset, length: queue.read(length, offset), lambda at, data: queue.write(data, at))
    except StatusError as error:
        # A gateway that has just started may not know its subsystems yet, and a real host tries again.
        raise error if is_connected else ConnectionError(error) from None


@contextmanager
def iscsi(url: str) -> Iterator[Disk]:
    """QEMU's initiator connects again by itself."""
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(["qemu-io", "-f", "raw", url], bufsize=0, **pipes) as process:

        def run(command: str) -> str:
            assert process.stdin and process.stdout
            process.stdin.write(command.encode())
            output = b""
            while not output.endswith(PROMPT):
                part = process.stdout.read(4096)
                require(part, f"qemu-io has ended: {output.decode()}")
                output += part
            return output.decode()

        def transfer(verb: str, offset: int, byte: int) -> bool:
            output = run(f"{verb} -P {byte} {offset} {BLOCK}\n")
            require(f"{BLOCK}/{BLOCK} bytes at offset {offset}" in output, f"iSCSI has failed: {output}")
            return "Pattern verification failed" not in output

        try:
            run("")
            yield Disk(lambda at, byte: transfer("write", at, byte), lambda at, byte: transfer("read", at, byte))
        finally:
            process.kill()


@contextmanager
def running(*loads: Load) -> Iterator[list[Load]]:
    """The loads have written before and after the `with` block, and have checked all their data when it ends."""
    try:
        wait_for_writes(list(loads))
        yield list(loads)
        wait_for_writes(list(loads))
    finally:
        for load in loads:
            load.stop()
    for load in loads:
        load.join()


def wait_for_writes(loads: list[Load]) -> None:
    for load in loads:
        load.wait_for_writes()
