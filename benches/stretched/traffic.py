"""Counts the bytes on a link over an interval."""

import time

from .links import Links

COLUMNS = ("payload out", "payload back", "payload, both", "frames out", "frames back")


class Meter:
    """Starts when it is created. Its results are in the order of `COLUMNS`, as seen from `source`."""

    def __init__(self, links: Links, source: str, target: str) -> None:
        self._paths = (links.paths[source, target], links.paths[target, source])
        self._began = time.monotonic()
        self._before = self._totals()

    def _totals(self) -> list[int]:
        payload = [path.payload_bytes for path in self._paths]
        return [*payload, sum(payload), *(path.frame_bytes for path in self._paths)]

    def _bytes(self) -> list[int]:
        return [total - before for total, before in zip(self._totals(), self._before, strict=True)]

    def per_second(self) -> list[float]:
        return [count / (time.monotonic() - self._began) for count in self._bytes()]

    def per_byte(self, useful_bytes: int, idle_per_second: list[float]) -> list[float]:
        """Leaves out what an idle cluster sends in the same time."""
        seconds = time.monotonic() - self._began
        pairs = zip(self._bytes(), idle_per_second, strict=True)
        return [(count - idle * seconds) / useful_bytes for count, idle in pairs]
