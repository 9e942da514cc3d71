"""Calls the CSI plugin with the standard library alone. Messages are dictionaries by the field numbers of csi.proto."""

import socket
import struct
from collections.abc import Mapping
from io import BytesIO
from typing import Any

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
        if isinstance(value, list):
            encoded += b"".join(encode({number: item}) for item in value)
        elif isinstance(value, int):
            encoded += _varint(number << 3) + _varint(value)
        else:
            data = value.encode() if isinstance(value, str) else value if isinstance(value, bytes) else encode(value)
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


def call(path: str, method: str, message: bytes, timeout: float) -> bytes | None:
    """`method` is like Controller/ListVolumes. Returns None if the call fails, and the plugin's log has the reason."""
    headers = {":method": "POST", ":scheme": "http", ":authority": "localhost"}
    headers |= {":path": f"/csi.v1.{method}", "content-type": "application/grpc", "te": "trailers"}
    block = b"".join(
        bytes([0, len(name)]) + name.encode() + bytes([len(value)]) + value.encode() for name, value in headers.items()
    )
    reply = b""
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as incoming:
        connection.settimeout(timeout)
        if connection.connect_ex(path) != 0:
            return None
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
    return reply[5:] if reply else None
