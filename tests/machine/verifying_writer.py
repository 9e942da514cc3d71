"""Overwrites a new disk from several threads, and checks each extent before it is overwritten and at the end.

Usage: verifying_writer.py DEVICE DIRECTORY. Each round adds a byte to DIRECTORY/rounds, until DIRECTORY/stop exists.
"""

import mmap
import os
import random
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# One size for each thread. The larger ones do not fit into a capsule.
EXTENT_BYTES = (512, 4 << 10, 32 << 10, 128 << 10)
EXTENTS = 8
ROUNDS_MAX = 100_000


class Region:
    def __init__(self, device: int, start: int, extent_bytes: int) -> None:
        self.device = device
        self.buffer = mmap.mmap(-1, extent_bytes)
        self.expected = {start + index * extent_bytes: bytes(extent_bytes) for index in range(EXTENTS)}

    def check(self, offset: int) -> None:
        length = os.preadv(self.device, [self.buffer], offset)
        if self.buffer[:length] != self.expected[offset]:
            raise RuntimeError(f"the extent at {offset} does not hold what was last written")

    def overwrite(self) -> None:
        for offset in self.expected:
            self.check(offset)
            self.buffer[:] = self.expected[offset] = random.randbytes(16) * (len(self.buffer) // 16)
            os.pwrite(self.device, self.buffer, offset)


def main(path: str, directory: Path) -> None:
    device = os.open(path, os.O_RDWR | os.O_DIRECT)
    regions = [Region(device, index * EXTENTS * max(EXTENT_BYTES), size) for index, size in enumerate(EXTENT_BYTES)]
    with ThreadPoolExecutor(len(regions)) as threads, (directory / "rounds").open("ab", buffering=0) as rounds:
        while not (directory / "stop").exists() and rounds.tell() < ROUNDS_MAX:
            list(threads.map(Region.overwrite, regions))
            rounds.write(b".")
    for region in regions:
        for offset in region.expected:
            region.check(offset)
    print("verified")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
