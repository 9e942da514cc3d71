"""Runs the CSI controller and calls it. Messages are dictionaries whose keys are the field numbers of csi.proto."""

import socket
import struct
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import Any

import binaries
from api_client import openrc
from checks import eventually, require
from cluster import Cluster

# HTTP/2 (RFC 9113).
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS = 0, 1, 3, 4
END_STREAM, END_HEADERS = 1, 4


def _varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + _varint(value >> 7)


def _read_varint(stream: BytesIO) -> int:
    byte = stream.read(1)[0]
    return byte if byte < 128 else byte & 127 | _read_varint(stream) << 7


def encode(message: Mapping[int, Any]) -> bytes:
    encoded = b""
    for number, value in message.items():
        if isinstance(value, int):
            encoded += _varint(number << 3) + _varint(value)
        else:
            data = value.encode() if isinstance(value, str) else encode(value)
            encoded += _varint(number << 3 | 2) + _varint(len(data)) + data
    return encoded


def fields(message: bytes, number: int) -> list[Any]:
    """Returns the values of a field: integers, or the bytes of strings and messages."""
    stream, values = BytesIO(message), []
    while stream.tell() < len(message):
        tag, value = _read_varint(stream), _read_varint(stream)
        item = stream.read(value) if tag & 7 == 2 else value
        if tag >> 3 == number:
            values.append(item)
    return values


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


class Controller:
    def __init__(self, path: Path) -> None:
        self._path = path

    def call(self, method: str, request: Mapping[int, Any]) -> bytes:
        """Makes a call that must succeed. A failed call has no reply message, and its reason is in the log."""
        headers = {":method": "POST", ":scheme": "http", ":authority": "localhost"}
        headers |= {":path": f"/csi.v1.Controller/{method}", "content-type": "application/grpc", "te": "trailers"}
        block = b"".join(
            bytes([0, len(name)]) + name.encode() + bytes([len(value)]) + value.encode()
            for name, value in headers.items()
        )
        message, reply = encode(request), b""
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as incoming:
            connection.settimeout(binaries.TIMEOUT_SECONDS)
            require(connection.connect_ex(str(self._path)) == 0, "the CSI controller is not listening")
            connection.sendall(
                PREFACE
                + _frame(SETTINGS, 0, 0, b"")
                + _frame(HEADERS, END_HEADERS, 1, block)
                + _frame(DATA, END_STREAM, 1, struct.pack(">BI", 0, len(message)) + message)
            )
            while header := incoming.read(9):
                kind, flags, payload = header[3], header[4], incoming.read(int.from_bytes(header[:3]))
                if kind == DATA:
                    reply += payload
                elif kind == RST_STREAM or (kind == HEADERS and flags & END_STREAM):
                    break
        require(reply, f"the CSI call {method} failed")
        return reply[5:]


@contextmanager
def controller(cluster: Cluster, binary: Path) -> Iterator[Controller]:
    """Serves the project of the cluster's openrc for the duration of a `with` block."""
    config, path = cluster.home / "csi.toml", cluster.home / "csi.sock"
    config.write_text(f'socket = "{path}"\ncontroller = true\n')
    command = [str(binary), "csi", "--config", str(config), "--log-file", str(cluster.directory / "logs" / "csi.log")]
    with subprocess.Popen(command, env=binaries.environment(cluster.home, openrc(cluster))) as process:
        try:
            served = Controller(path)
            eventually(lambda: served.call("ListVolumes", {}))
            yield served
        finally:
            process.kill()
