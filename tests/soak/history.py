"""The model of a volume: its first contents and every request since, as one hash for each block."""

from checks import BLOCK

from .tasks import FatalError


def hashes(data: bytes) -> list[int]:
    return [hash(data[at : at + BLOCK]) for at in range(0, len(data), BLOCK)]


class History:
    """One writer sends one request at a time and repeats it until it succeeds, so the requests have a single order."""

    def __init__(self, contents: bytes) -> None:
        self._first = hashes(contents)
        self._current = list(self._first)
        self._requests: list[tuple[int, list[int]]] = []
        self.blocks = len(self._first)
        self.acknowledged = 0

    def send(self, block: int, data: bytes) -> None:
        """Records that the next request will leave `data` in the whole blocks from `block` on."""
        self._requests.append((block, hashes(data)))

    def acknowledge(self) -> None:
        block, new = self._requests[self.acknowledged]
        self._current[block : block + len(new)] = new
        self.acknowledged += 1

    def require_current(self, what: str, data: bytes, block: int) -> None:
        """Compares a part of the volume that was read while no request was in flight."""
        for at, found in enumerate(hashes(data), block):
            if found != self._current[at]:
                raise FatalError(f"{what} has wrong data in block {at} after request {self.acknowledged}")

    def require_instant(self, what: str, image: bytes, earliest: int, latest: int | None = None) -> None:
        """Requires the contents after n requests, for some n from `earliest` to `latest` (by default, now).

        Each block of request n + 1 may be included too, because that request was in flight.
        """
        found = hashes(image)
        if len(image) != self.blocks * BLOCK:
            raise FatalError(f"{what} has {len(image)} bytes instead of {self.blocks * BLOCK}")
        latest = self.acknowledged if latest is None else latest
        state = list(self._first)
        for block, new in self._requests[:earliest]:
            state[block : block + len(new)] = new
        wrong = {at for at in range(self.blocks) if state[at] != found[at]}
        closest = (len(wrong), earliest, sorted(wrong))
        for count, (block, new) in enumerate(self._requests[earliest : latest + 1], earliest):
            if all(0 <= at - block < len(new) and new[at - block] == found[at] for at in wrong):
                return
            if len(wrong) < closest[0]:
                closest = (len(wrong), count, sorted(wrong))
            for at, value in enumerate(new, block):
                (wrong.discard if value == found[at] else wrong.add)(at)
        if wrong:
            raise FatalError(
                f"{what} is not the volume after any of the requests {earliest} to {latest}; "
                f"after request {closest[1]}, {closest[0]} blocks differ, first {closest[2][:8]}"
            )
