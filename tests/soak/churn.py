"""Short-lived volumes, snapshots, clones and attachments, whose commands run beside the faults."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from nbd_client import MIB

from .disks import read_all, wait_for_writes, writing
from .history import History
from .site import POOLS, Site
from .tasks import FatalError


class Churn:
    def __init__(self, site: Site, generator: random.Random) -> None:
        self._site, self._generator = site, generator
        self._lives = 0

    def live(self) -> None:
        """Takes one volume and its clone from creation to deletion, and compares their data at each step."""
        site, generator = self._site, self._generator
        self._lives += 1
        name, size = f"churn-{self._lives}", generator.randint(1, 6) * MIB
        first, second, clone = f"{name}@first", f"{name}@second", f"{name}-clone"
        options = f"--size {size} --pool {POOLS[self._lives % 2]} --provision {generator.choice(('thin', 'lazy'))}"
        site.insist(f"volume create {name} {options}", lambda: self._is_ready(name))

        history = History(bytes(size))
        with self._attached(name), writing(site, name, history, generator):
            self._take_snapshot(first, history)
            image = self._take_snapshot(second, history)
            site.insist(f"snapshot delete {first}", lambda: not self._snapshot(first))
            wait_for_writes(history)

        site.insist(f"volume clone {second} {clone}", lambda: self._is_ready(clone))
        history = History(image)
        with self._attached(clone), writing(site, clone, history, generator):
            site.insist(f"snapshot revert {second}")
            with self._attached(name):
                if read_all(site, name) != image:
                    raise FatalError(f"{site.name}: {name} differs from the snapshot that it was reverted to")
            site.insist(f"volume delete {name} --snapshots --defer 1d", lambda: not site.listed("volume list", name))
            site.insist(f"bin purge {name}", lambda: not site.listed("bin list", name))
            site.insist(f"volume flatten {clone}", lambda: not site.listed("volume list", clone).get("origin"))
            wait_for_writes(history)
        site.insist(f"volume delete {clone}", lambda: not site.listed("volume list", clone))
        site.tally["volumes with two snapshots and a clone"] += 1

    def _take_snapshot(self, name: str, history: History) -> bytes:
        wait_for_writes(history, self._generator.randint(10, 60))
        earliest = history.acknowledged
        self._site.insist(f"snapshot create {name}", lambda: self._snapshot(name).get("state") == "available")
        latest = history.acknowledged
        with self._attached(name):
            image = read_all(self._site, name)
        history.require_instant(f"{self._site.name}: {name}", image, earliest, latest)
        return image

    @contextmanager
    def _attached(self, name: str) -> Iterator[None]:
        self._site.insist(f"volume attach {name}")
        yield
        self._site.insist(f"volume detach {name}", lambda: not self._is_attached(name))
        self._site.tally["attachments"] += 1

    def _snapshot(self, name: str) -> dict[str, Any]:
        volume, _, snapshot = name.partition("@")
        return self._site.listed(f"snapshot list {volume}", snapshot)

    def _is_attached(self, name: str) -> bool:
        volume, _, snapshot = name.partition("@")
        return any((it["snapshot"] or "") == snapshot for it in self._site.listed("volume list", volume)["attachments"])

    def _is_ready(self, name: str) -> bool:
        volume = self._site.listed("volume list", name)
        return bool(volume) and volume["state"] == "available" and not volume["reserving"]
