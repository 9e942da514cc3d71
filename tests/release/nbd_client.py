"""A minimal NBD client. It tells the caller exactly which writes were acknowledged, which copying tools do not."""

import socket
import struct
from pathlib import Path
from typing import Self

from binaries import TIMEOUT_SECONDS
from checks import require

FIXED_NEWSTYLE_AND_NO_ZEROES = 3
OPT_EXPORT_NAME = 1
REQUEST_MAGIC, SIMPLE_REPLY_MAGIC = 0x25609513, 0x67446698
CMD_READ, CMD_WRITE, CMD_TRIM = 0, 1, 4
MIB = 1 << 20


class RequestError(AssertionError):
    def __init__(self, request: str, code: int) -> None:
        super().__init__(f"{request} failed with error {code}")
        self.code = code


class NbdClient:
    """Raises ConnectionError if the gateway closes the connection, and RequestError if a request fails."""

    def __init__(self, endpoint: int | Path, export: str) -> None:
        """`endpoint` is a port on loopback, or a Unix socket."""
        self._export = export
        self._socket = socket.socket(socket.AF_UNIX if isinstance(endpoint, Path) else socket.AF_INET)
        try:
            self._socket.settimeout(TIMEOUT_SECONDS)
            self._socket.connect(str(endpoint) if isinstance(endpoint, Path) else ("127.0.0.1", endpoint))
            require(self._receive(18).startswith(b"NBDMAGICIHAVEOPT"), "the gateway sent no NBD greeting")
            name = export.encode()
            header = struct.pack(">I8sII", FIXED_NEWSTYLE_AND_NO_ZEROES, b"IHAVEOPT", OPT_EXPORT_NAME, len(name))
            self._socket.sendall(header + name)
            self.size: int = struct.unpack(">QH", self._receive(10))[0]
        except BaseException:
            self._socket.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def read(self, offset: int, length: int) -> bytes:
        self._request(CMD_READ, offset, length)
        return self._receive(length)

    def read_all(self) -> bytes:
        return b"".join(self.read(at, min(MIB, self.size - at)) for at in range(0, self.size, MIB))

    def write(self, offset: int, data: bytes) -> None:
        self._request(CMD_WRITE, offset, len(data), data)

    def trim(self, offset: int, length: int) -> None:
        self._request(CMD_TRIM, offset, length)

    def _request(self, command: int, offset: int, length: int, data: bytes = b"") -> None:
        self._socket.sendall(struct.pack(">IHHQQI", REQUEST_MAGIC, 0, command, 0, offset, length) + data)
        magic, error, _ = struct.unpack(">IIQ", self._receive(16))
        require(magic == SIMPLE_REPLY_MAGIC, f"the gateway sent the reply magic {magic:#x}")
        if error:
            raise RequestError(f"NBD command {command} at offset {offset} of {self._export}", error)

    def _receive(self, length: int) -> bytes:
        data = bytearray()
        while len(data) < length:
            part = self._socket.recv(length - len(data))
            if not part:
                raise ConnectionError(f"the gateway closed the NBD connection to {self._export}")
            data += part
        return bytes(data)
