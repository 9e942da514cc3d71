"""An NBD client that writes random data, remembers it, and checks every read against it."""

import random
import threading
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle, takewhile
from pathlib import Path
from typing import Any

import nbd

BLOCK = 4096
MIB = 1 << 20
VOLUME_BYTES = 256 * MIB
PROBE_INTERVAL = 0.05
TIMEOUT_SECONDS = 120


def scattered(size: int, count: int) -> list[int]:
    """Offsets of requests that do not overlap, so that their order does not matter."""
    return random.sample(range(0, VOLUME_BYTES, size), count)


class Guest:
    """Each call makes its own connection, because the gateway dies with its site. Latencies are in seconds."""

    def __init__(self, volume: str, socket: Path) -> None:
        self._uri = f"nbd+unix:///{volume}?socket={socket}"
        self._expected = bytearray(VOLUME_BYTES)

    @contextmanager
    def _connect(self) -> Iterator[Any]:
        handle = nbd.NBD()
        handle.connect_uri(self._uri)
        yield handle
        handle.shutdown()

    def read(self, size: int, offsets: Iterable[int]) -> list[float]:
        latencies = []
        with self._connect() as handle:
            for offset in offsets:
                began = time.monotonic()
                data = handle.pread(size, offset)
                latencies.append(time.monotonic() - began)
                if data != self._expected[offset : offset + size]:
                    raise RuntimeError(f"{self._uri} has wrong data in the {size} bytes at {offset}")
        return latencies

    def verify(self) -> None:
        self.read(MIB, range(0, VOLUME_BYTES, MIB))

    def write(self, size: int, offsets: Iterable[int], depth: int = 1, interval: float = 0) -> list[float]:
        latencies: list[float] = []
        in_flight: dict[int, float] = {}

        def reap() -> None:
            handle.poll(10)
            now = time.monotonic()
            for cookie, began in list(in_flight.items()):
                # This raises the error of a write that failed.
                if handle.aio_command_completed(cookie):
                    latencies.append(now - in_flight.pop(cookie))
                elif now - began > TIMEOUT_SECONDS:
                    raise TimeoutError(f"a write to {self._uri} got no reply in {TIMEOUT_SECONDS} s")

        with self._connect() as handle:
            for offset in offsets:
                data = bytearray(random.randbytes(size))
                self._expected[offset : offset + size] = data
                began = time.monotonic()
                in_flight[handle.aio_pwrite(nbd.Buffer.from_bytearray(data), offset)] = began
                while len(in_flight) >= depth or time.monotonic() < began + interval:
                    reap()
            while in_flight:
                reap()
        return latencies

    @contextmanager
    def probing(self) -> Iterator[list[float]]:
        """Writes at a steady rate, and fills the list with the latencies at the end.

        The writes overlap in time. Otherwise PGs that resume one after another would look like several short pauses.
        """
        latencies: list[float] = []
        stopped = threading.Event()
        offsets = takewhile(lambda _: not stopped.is_set(), cycle(scattered(BLOCK, 10_000)))
        with ThreadPoolExecutor() as executor:
            writer = executor.submit(self.write, BLOCK, offsets, 64, PROBE_INTERVAL)
            try:
                yield latencies
            finally:
                stopped.set()
            latencies += writer.result()
