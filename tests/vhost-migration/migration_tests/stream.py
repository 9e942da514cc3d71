"""Relays a migration stream, so that a test can hold the migration at a known point."""

import select
import socket
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cloud.processes import TIMEOUT_SECONDS, wait_until

from .qemu import Qemu

# As in verify.c.
MARKER = b"verified-buffer"
BUFFERS = 2048


class Migration:
    def __init__(self, source: Qemu, disk: Path) -> None:
        """Starts a second QEMU on the socket `disk`, and the migration to it."""
        self._source = source
        self._output, incoming = socket.socketpair()
        with incoming:
            self.destination = Qemu(disk, incoming)
        # With 1 ms at this rate, QEMU does not stop the guest while megabytes of buffers are left.
        source.execute("migrate-set-parameters", {"downtime-limit": 1, "max-bandwidth": 256 << 20})
        with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as listener:
            listener.settimeout(TIMEOUT_SECONDS)
            listener.bind(f"{directory}/stream")
            listener.listen()
            source.execute("migrate", {"uri": f"unix:{directory}/stream"})
            self._input, _ = listener.accept()
        self._is_paused = False
        self._input.settimeout(TIMEOUT_SECONDS)
        self._output.settimeout(TIMEOUT_SECONDS)

    def _relay(self) -> bytes:
        data = self._input.recv(256 << 10)
        # Even an empty write fails once the destination has read everything and closed the stream.
        if data:
            self._output.sendall(data)
        return data

    def copy_half_of_the_buffers(self) -> None:
        """Later reads into these buffers reach the destination only if the gateway marks them."""
        copied = 0
        while copied < BUFFERS // 2:
            data = self._relay()
            assert data, f"the stream ended after {copied} buffers"
            copied += data.count(MARKER)

    def reach_switchover(self) -> None:
        """Needs the capability pause-before-switchover."""

        def is_reached() -> bool:
            while select.select([self._input], [], [], 0.1)[0]:
                assert self._relay(), "the stream ended before the switchover"
            return bool(self._source.execute("query-migrate")["status"] == "pre-switchover")

        self._source.execute("migrate-set-parameters", {"downtime-limit": 1000})
        wait_until("the switchover", is_reached, 0.05)
        self._is_paused = True

    def finish(self) -> None:
        self._source.execute("migrate-set-parameters", {"downtime-limit": 1000})
        # The monitor does not answer while the switchover waits for the relay.
        with ThreadPoolExecutor() as pool:
            if self._is_paused:
                pool.submit(self._source.execute, "migrate-continue", {"state": "pre-switchover"})
            while self._relay():
                pass
        self._source.wait_for_migration("completed")

    def cancel(self) -> None:
        self._source.execute("migrate_cancel")
        self._source.wait_for_migration("cancelled")
        self.close()

    def close(self) -> None:
        self.destination.kill()
        self._input.close()
        self._output.close()
