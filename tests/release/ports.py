"""Reserves TCP ports for one cluster."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

# These ports are above Linux's ephemeral range, so no outgoing connection takes one while its daemon is down.
FIRST, LAST = 61000, 65535
COUNT = 20


@contextmanager
def reserve() -> Iterator[range]:
    """Yields free loopback ports. The port before them stays bound as a lock against concurrent runs of this test."""
    for first in range(FIRST, LAST - COUNT, COUNT):
        with socket.socket() as lock:
            ports = range(first + 1, first + COUNT)
            try:
                lock.bind(("127.0.0.1", first))
                for port in ports:
                    socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                continue
            yield ports
            return
    raise RuntimeError(f"there are no {COUNT} consecutive free ports between {FIRST} and {LAST}")
