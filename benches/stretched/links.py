"""The links between the sites and to the witness. A relay between TAP devices also works on kernels without netem."""

import fcntl
import logging
import os
import select
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import permutations

EAST, WEST, WITNESS = LOCATIONS = ("east", "west", "witness")
WITNESS_ROUND_TRIP_MS = 100
WITNESS_BITS_PER_SECOND = 2_000_000

_TUNSETIFF = 0x400454CA
_IFF_TAP_NO_PI = 0x1002
_ETHERNET_HEADER = 14
_IPV4_TCP = (0x0800, 6)


def ip(line: str) -> None:
    subprocess.run(("ip", *line.split()), check=True)


def tcp_payload(frame: bytes) -> int:
    ether_type, version_and_words, length, protocol = struct.unpack_from("!12xHBxH5xB", frame)
    if (ether_type, protocol) != _IPV4_TCP:
        return 0
    ip_header = (version_and_words & 0xF) * 4
    tcp_header = (frame[_ETHERNET_HEADER + ip_header + 12] >> 4) * 4
    return int(length - ip_header - tcp_header)


@dataclass
class Path:
    """One direction of a link. The senders' TCP windows bound its queue."""

    delay: float = 0
    seconds_per_byte: float = 0
    is_cut: bool = False
    payload_bytes: int = 0
    frame_bytes: int = 0
    busy_until: float = 0
    queue: deque[tuple[float, bytes]] = field(default_factory=deque)

    def send(self, frame: bytes) -> None:
        if self.is_cut:
            return
        self.payload_bytes += tcp_payload(frame)
        self.frame_bytes += len(frame)
        self.busy_until = max(self.busy_until, time.monotonic()) + len(frame) * self.seconds_per_byte
        self.queue.append((self.busy_until + self.delay, frame))


class Links:
    """A learning switch between bridges, which are named after the locations."""

    def __init__(self, stack: ExitStack, locations: tuple[str, ...] = LOCATIONS) -> None:
        self.paths = {
            (source, target): Path(WITNESS_ROUND_TRIP_MS / 2000, 8 / WITNESS_BITS_PER_SECOND)
            if WITNESS in (source, target)
            else Path()
            for source, target in permutations(locations, 2)
        }
        self._taps = {location: os.open("/dev/net/tun", os.O_RDWR) for location in locations}
        for location, tap in self._taps.items():
            stack.callback(os.close, tap)
            fcntl.ioctl(tap, _TUNSETIFF, struct.pack("16sH22x", f"tap-{location}".encode(), _IFF_TAP_NO_PI))
            ip(f"link add {location} up type bridge")
            stack.callback(ip, f"link delete {location}")
            ip(f"link set tap-{location} master {location} txqueuelen 10000 up")
        self._stopped = threading.Event()
        relay = threading.Thread(target=self._relay)
        relay.start()
        stack.callback(relay.join)
        stack.callback(self._stopped.set)

    def set_round_trip(self, milliseconds: float) -> None:
        for ends, path in self.paths.items():
            if WITNESS not in ends:
                path.delay = milliseconds / 2000

    @contextmanager
    def cut(self, *ends: str) -> Iterator[None]:
        """Silently drops the frames of all links of one location, or of the link between two."""
        for pair, path in self.paths.items():
            path.is_cut = set(ends) <= set(pair)
        logging.info("cut: %s", " to ".join(ends))
        yield
        logging.info("restored")
        for path in self.paths.values():
            path.is_cut = False

    def _relay(self) -> None:
        sources = {tap: location for location, tap in self._taps.items()}
        learned: dict[bytes, tuple[str]] = {}
        while not self._stopped.is_set():
            now = time.monotonic()
            wake_at = now + 0.1
            for (_, target), path in self.paths.items():
                while path.queue and path.queue[0][0] <= now:
                    os.write(self._taps[target], path.queue.popleft()[1])
                if path.queue:
                    wake_at = min(wake_at, path.queue[0][0])
            for tap in select.select(sources, [], [], max(0, wake_at - time.monotonic()))[0]:
                frame, source = os.read(tap, 2048), sources[tap]
                learned[frame[6:12]] = (source,)
                for target in learned.get(frame[:6], self._taps):
                    if target != source:
                        self.paths[source, target].send(frame)
