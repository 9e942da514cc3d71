"""Reads and writes attached volumes over NBD, as a guest that reconnects and waits for free space does."""

import errno
import random
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TypeVar

from checks import BLOCK, require
from nbd_client import NbdClient, RequestError

from .history import History
from .site import Site
from .tasks import FatalError, Repeating, pause, until

T = TypeVar("T")
SECTOR = 512
# The pause leaves CPU time for recovery on a machine with two cores.
PAUSE_SECONDS = 0.01


class Disk(ExitStack):
    """A connection may break only when the gateway is killed, and a request may fail only in a full pool."""

    def __init__(self, site: Site, name: str) -> None:
        super().__init__()
        self._site, self._name = site, name
        self._client: NbdClient | None = None

    def request(self, send: Callable[[NbdClient], T]) -> T:
        return until(lambda: self._attempt(send))

    def _attempt(self, send: Callable[[NbdClient], T]) -> T:
        since = time.monotonic()
        try:
            self._client = self._client or self.enter_context(NbdClient(self._site.cluster.nbd_port, self._name))
            return send(self._client)
        except ConnectionError as error:
            self._site.excuse(error, since, "gateway" if self._client else None)
            self.close()
            self._client = None
            raise AssertionError(f"{self._site.name}: the gateway does not serve {self._name}") from error
        except RequestError as error:
            if error.code != errno.ENOSPC:
                raise FatalError(f"{self._site.name}: {error}") from error
            self._site.excuse(error, since, "full")
            raise
        except (TimeoutError, AssertionError) as error:
            raise FatalError(f"{self._site.name}: a request to {self._name} failed: {error}") from error


def read_all(site: Site, name: str) -> bytes:
    with Disk(site, name) as disk:
        return disk.request(NbdClient.read_all)


def wait_for_writes(history: History, count: int = 10) -> None:
    goal = history.acknowledged + count
    until(lambda: require(history.acknowledged >= goal, "the writes have stalled"), PAUSE_SECONDS)


@contextmanager
def writing(site: Site, volume: str, history: History, generator: random.Random) -> Iterator[None]:
    """Writes and discards in a thread for the duration of a `with` block, and then compares the whole volume."""
    own = random.Random(generator.random())
    what = f"{site.name}: {volume}"

    def change() -> None:
        pause(PAUSE_SECONDS)
        blocks = own.choice((1, 1, 2, 5, 16, 32))
        block = own.randrange(history.blocks - blocks + 1)
        offset, length = block * BLOCK, blocks * BLOCK
        # The range is compared first, so that overwriting it cannot hide the loss of an earlier write.
        old = disk.request(lambda client: client.read(offset, length))
        history.require_current(what, old, block)
        kind = own.random()
        if kind < 0.1:
            history.send(block, bytes(length))
            disk.request(lambda client: client.trim(offset, length))
        else:
            head, tail = (own.randrange(4) * SECTOR, own.randrange(4) * SECTOR) if kind < 0.3 else (0, 0)
            data = own.randbytes(length - head - tail)
            history.send(block, old[:head] + data + old[length - tail :])
            disk.request(lambda client: client.write(offset + head, data))
        history.acknowledge()
        site.tally["writes and discards"] += 1

    with Disk(site, volume) as disk, Repeating(change):
        yield
    history.require_instant(what, read_all(site, volume), history.acknowledged)
