"""Reads and writes disks inside a server, by sending SCSI commands to the program of ../server on its serial port."""

import os
import re
import socket
import struct
import zlib
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from cloud.processes import TIMEOUT_SECONDS, wait_until

PATTERN_BYTES = 12
EXTENT_BYTES = 3 * 4096
SECTOR_BYTES = 512
REQUEST = struct.Struct(f"<4sB?10s{PATTERN_BYTES}s")
REPLY = struct.Struct("<4xIBBB49s")
TEST_UNIT_READY, INQUIRY, READ_CAPACITY, READ, WRITE, REPORT_LUNS = 0x00, 0x12, 0x25, 0x28, 0x2A, 0xA0
SERIAL_NUMBER_PAGE = 0x80
UNIT_ATTENTION = 6


def new_extent() -> bytes:
    """Returns unique data of the form that the server can write."""
    return os.urandom(PATTERN_BYTES) * (EXTENT_BYTES // PATTERN_BYTES)


class Reply(NamedTuple):
    adler32: int
    response: int
    status: int
    sense_key: int
    head: bytes


class DiskError(Exception):
    pass


@dataclass(frozen=True)
class Console:
    address: tuple[str, int]

    def wait_for_boot(self) -> None:
        def answers() -> Reply | None:
            with suppress(TimeoutError):
                return self._exchange(0, bytes([TEST_UNIT_READY]), b"", timeout=15)
            return None

        wait_until("the server to boot", answers)

    def disks(self) -> dict[str, "Disk"]:
        """Returns the disks by serial number, which Nova sets to the volume's id."""
        report = self.run(0, struct.pack(">B5xI", REPORT_LUNS, EXTENT_BYTES)).head
        luns = [report[9 + offset] for offset in range(0, int.from_bytes(report[:4]), 8)]
        inquiry = struct.pack(">B?BH", INQUIRY, True, SERIAL_NUMBER_PAGE, 40)
        return {self.run(lun, inquiry).head[4:40].decode(): Disk(self, lun) for lun in luns}

    def run(self, lun: int, cdb: bytes, pattern: bytes = b"") -> Reply:
        # A disk reports a reset, a new size and a change of its neighbours once each.
        for _ in range(4):
            reply = self._exchange(lun, cdb, pattern, TIMEOUT_SECONDS)
            if reply.sense_key != UNIT_ATTENTION:
                break
        if reply.response or reply.status:
            raise DiskError(f"command {cdb.hex()} failed on LUN {lun}: {reply}")
        return reply

    def _exchange(self, lun: int, cdb: bytes, pattern: bytes, timeout: float) -> Reply:
        tag = os.urandom(4)
        with socket.create_connection(self.address, timeout) as port, port.makefile(errors="replace") as lines:
            port.sendall(f":{REQUEST.pack(tag, lun, bool(pattern), cdb, pattern).hex()}\n".encode())
            for line in lines:
                if match := re.search(rf":({tag.hex()}\w+)\n", line):
                    return Reply(*REPLY.unpack(bytes.fromhex(match[1])))
        raise ConnectionError("the server has left this host")


@dataclass(frozen=True)
class Disk:
    console: Console
    lun: int

    def size(self) -> int:
        last_sector = int.from_bytes(self.console.run(self.lun, bytes([READ_CAPACITY])).head[:4])
        return (last_sector + 1) * SECTOR_BYTES

    def write(self, offset: int) -> bytes:
        """Writes a new extent and returns it."""
        extent = new_extent()
        self._transfer(WRITE, offset, extent[:PATTERN_BYTES])
        return extent

    def check(self, offset: int, extent: bytes) -> None:
        reply = self._transfer(READ, offset)
        if not extent.startswith(reply.head) or reply.adler32 != zlib.adler32(extent):
            raise AssertionError(f"expected the pattern {extent[:PATTERN_BYTES]!r} at {offset}, but read {reply}")

    def _transfer(self, operation: int, offset: int, pattern: bytes = b"") -> Reply:
        cdb = struct.pack(">BxIxH", operation, offset // SECTOR_BYTES, EXTENT_BYTES // SECTOR_BYTES)
        return self.console.run(self.lun, cdb, pattern)
