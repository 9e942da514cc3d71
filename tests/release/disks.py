"""Writes test data to volumes and remembers what each volume and snapshot must contain."""

import errno
import os
import random

from checks import BLOCK, eventually, require, require_same_bytes
from host import Host
from nbd_client import MIB, NbdClient

KIB = 1 << 10
CHUNK = 4 * MIB
# Test data spans three chunks. The API's volumes are larger, and the rest of them must read as zeroes.
SIZE = 9 * MIB
SIZE_OPTION = ("--size", str(SIZE))


def connect(host: Host, name: str) -> NbdClient:
    """Retries, because a gateway that has just started may not know its attachments yet."""

    def attempt() -> NbdClient:
        try:
            return NbdClient(host.nbd_endpoint, name)
        except (ConnectionError, FileNotFoundError) as error:
            raise AssertionError(f"the gateway does not serve {name}") from error

    return eventually(attempt)


def payload(host: Host, seed: str, length: int) -> bytes:
    """Returns data that differs for each seed and in each block. It is random unless it has to compress well."""
    if not host.keeps_data_small:
        return random.Random(seed).randbytes(length)
    blocks = []
    for index in range(-(-length // BLOCK)):
        stamp = f"{seed} {index:05}".encode()
        # With an odd period, neighbouring sectors of a block differ as well.
        stamp += b"." * (1 + len(stamp) % 2)
        blocks.append((stamp * (BLOCK // len(stamp) + 1))[:BLOCK])
    return b"".join(blocks)[:length]


def scribble(host: Host, volume: str, before: bytes, seed: str) -> bytes:
    """Changes an attached volume that contains `before`, and returns its new contents."""
    generator, contents = random.Random(seed), bytearray(before)
    # Ciphertext does not compress.
    is_costly = host.keeps_data_small and host.json("volume", "show", volume).get("encrypted")
    unit = 2 * BLOCK if is_costly else 64 * KIB
    extents = [
        (0, 4 * unit),
        # This write crosses a chunk boundary, and the next one covers only parts of blocks.
        (CHUNK - unit, 2 * unit),
        (generator.randrange(SIZE // KIB - 8) * KIB + 512, 5 * KIB),
        *((generator.randrange(SIZE // unit) * unit, unit) for _ in range(6)),
        (SIZE - 4 * KIB, 4 * KIB),
    ]
    with connect(host, volume) as disk:
        for offset, length in extents:
            data = payload(host, f"{seed} at {offset}", length)
            disk.write(offset, data)
            contents[offset : offset + length] = data
        # A discarded range must hide the data of the snapshots and parents below it.
        offset, length = generator.randrange(8) * unit // 2, unit // 2
        disk.trim(offset, length)
        contents[offset : offset + length] = bytes(length)
    return bytes(contents)


def scribble_detached(host: Host, volume: str, before: bytes, seed: str) -> bytes:
    host.json("volume", "attach", volume)
    contents = scribble(host, volume, before, seed)
    host.json("volume", "detach", volume)
    return contents


def require_served(host: Host, name: str, expected: bytes) -> None:
    """Compares an attached volume or snapshot over NBD."""
    with connect(host, name) as disk:
        require_same_bytes(name, disk.read_all(), expected)


def require_exported(host: Host, name: str, expected: bytes, size: int = SIZE) -> None:
    """Compares a detached volume or a snapshot of `size` bytes. An export skips holes, so 1 GiB is cheap."""
    image = host.home / "export.raw"
    host.json("volume", "export", name, str(image))
    require(image.stat().st_size == size, f"{name} has {image.stat().st_size} bytes instead of {size}")
    with image.open("rb", buffering=0) as file:
        require_same_bytes(name, file.read(len(expected)), expected)
        while (offset := _skip_hole(file.fileno())) is not None:
            data = file.read(MIB)
            require_same_bytes(name, data, bytes(len(data)), offset)
    image.unlink()


def _skip_hole(descriptor: int) -> int | None:
    """Seeks to the next data in a sparse file and returns its offset, or None if there is no more."""
    try:
        return os.lseek(descriptor, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return None
