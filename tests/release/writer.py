"""Keeps a volume under verified writes while daemons are replaced."""

import random
import threading
import time
from typing import Self

from binaries import TIMEOUT_SECONDS
from checks import eventually, require, require_same_bytes
from nbd_client import NbdClient

SECTOR = 512
# The pause leaves CPU time for the daemons' recovery on a machine with two cores.
PAUSE_SECONDS = 0.01


class Writer:
    """Writes in a thread for the duration of a `with` block. `contents` then holds every acknowledged write."""

    def __init__(self, port: int, volume: str, contents: bytes) -> None:
        self.volume = volume
        self.contents = bytearray(contents)
        self._port = port
        self._generator = random.Random(volume)
        self._acknowledged = 0
        self._unacknowledged: tuple[int, bytes] | None = None
        self._error: Exception | None = None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        self._stop.set()
        # After a failure the cluster may hang, and the thread ends when the daemons are killed.
        if error_type is None:
            self._thread.join()
            self._raise_error()

    def wait_for_writes(self, count: int = 10) -> None:
        goal = self._acknowledged + count
        eventually(lambda: require(self._error or self._acknowledged >= goal, f"writes to {self.volume} are stalled"))
        self._raise_error()

    def _raise_error(self) -> None:
        if self._error:
            raise self._error

    def _run(self) -> None:
        # The gateway closes connections whose requests are slow during a restart, so a guest reconnects and resends.
        try:
            deadline, progress = time.monotonic() + TIMEOUT_SECONDS, self._acknowledged
            while not self._write_until_disconnected():
                if progress != self._acknowledged:
                    deadline, progress = time.monotonic() + TIMEOUT_SECONDS, self._acknowledged
                require(time.monotonic() < deadline, f"the gateway no longer serves {self.volume}")
                time.sleep(PAUSE_SECONDS)
        except Exception as error:
            self._error = error

    def _write_until_disconnected(self) -> bool:
        """Returns True once it is stopped with no write outstanding."""
        try:
            with NbdClient(self._port, self.volume) as disk:
                while self._unacknowledged or not self._stop.wait(PAUSE_SECONDS):
                    offset, data = self._unacknowledged = self._unacknowledged or self._next_write(disk)
                    disk.write(offset, data)
                    self.contents[offset : offset + len(data)] = data
                    self._unacknowledged = None
                    self._acknowledged += 1
        except ConnectionError:
            return False
        return True

    def _next_write(self, disk: NbdClient) -> tuple[int, bytes]:
        """Verifies the range first, so that overwriting it cannot hide the loss of an earlier write."""
        length = self._generator.choice((1, 8, 9, 32, 64)) * SECTOR
        offset = self._generator.randrange((len(self.contents) - length) // SECTOR + 1) * SECTOR
        expected = bytes(self.contents[offset : offset + length])
        require_same_bytes(self.volume, disk.read(offset, length), expected, offset)
        return offset, self._generator.randbytes(length)
