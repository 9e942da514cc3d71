"""The volume that a site keeps for the whole run, with its schedules and its mirror to the other site."""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from checks import require
from nbd_client import MIB

from .disks import Disk, read_all
from .history import History
from .site import Site
from .tasks import FatalError, say, until

# It spans three chunks.
SIZE = 9 * MIB
KEEP = 4
SCHEDULES = {"snapshots": "--every 5s", "backups": "--backup --every 8s"}


@dataclass
class Copies:
    """The snapshots or the backups of one schedule, which are taken at instants that the soak does not see."""

    kind: str
    names: Callable[[], set[str]]
    read: Callable[[str], bytes]
    known: dict[str, int] = field(default_factory=dict)
    """The listed copies, each with the number of requests that it must at least contain."""
    earliest: int = 0
    """That number for copies that are not listed yet."""
    listed_at: int = 0

    def update(self, acknowledged: int) -> list[str]:
        """Lists the copies, and returns those that are new."""
        listed = self.names()
        new = sorted(listed - self.known.keys())
        self.known = {name: self.known.get(name, self.earliest) for name in listed}
        # Runs do not overlap. One has ended since the previous listing, so all later ones began after that listing.
        if new:
            self.earliest = self.listed_at
        self.listed_at = acknowledged
        return new


class Resident:
    def __init__(self, site: Site, peer: Site, generator: random.Random) -> None:
        self.site, self.name = site, f"{site.name}-db"
        self._peer, self._generator = peer, generator
        self._copies: list[Copies] = []
        site.ashlar(f"volume create {self.name} --size {SIZE} --pool default")
        site.ashlar(f"volume attach {self.name}")
        self._overwrite()

    def _overwrite(self) -> None:
        """Allocates every block, so that the volume takes the same space at each measurement."""
        contents = self._generator.randbytes(SIZE)
        with Disk(self.site, self.name) as disk:
            disk.request(lambda client: client.write(0, contents))
        self.history = History(contents)

    def protect(self) -> None:
        for schedule, options in SCHEDULES.items():
            self.site.ashlar(f"schedule create {schedule} --volumes {self.name} --keep-last {KEEP} {options}")
        self.site.ashlar(f"mirror enable {self.name} --peer peer --pool default --rpo 10s --wait")
        self._copies = [
            Copies("snapshots", self._snapshots, lambda name: self.site.export(f"{self.name}@{name}")),
            Copies("backups", self._backups, self._restore),
        ]

    def _snapshots(self) -> set[str]:
        snapshots = self.site.ashlar(f"snapshot list {self.name}")
        return {it["name"] for it in snapshots if it["name"].startswith("snapshots-") and it["state"] == "available"}

    def _backups(self) -> set[str]:
        return {backup["id"] for backup in self.site.ashlar(f"backup list {self.name}")["backups"]}

    def _restore(self, backup: str) -> bytes:
        self.site.ashlar(f"backup restore {backup} restored --pool default")
        image = self.site.export("restored")
        self.site.ashlar("volume delete restored")
        return image

    def _verify(self, copies: Copies, name: str) -> bytes:
        """Raises an AssertionError only if the copy has expired before it could be read."""
        try:
            image = copies.read(name)
        except AssertionError as error:
            if name in copies.names():
                raise FatalError(str(error)) from error
            raise
        self.history.require_instant(f"{self.site.name}: {name} of the {copies.kind}", image, copies.known[name])
        self.site.tally[f"scheduled {copies.kind} compared"] += 1
        return image

    def _verify_new(self, copies: Copies) -> None:
        new = copies.update(self.history.acknowledged)
        require(new, f"{self.site.name}: the schedule has made no new {copies.kind}")
        self._verify(copies, self._generator.choice(new))

    def _verify_replica(self) -> None:
        earliest = self.history.acknowledged
        # The first attempts may meet an API instance that has just started.
        until(lambda: self.site.ashlar(f"mirror sync {self.name}"))
        self.history.require_instant(f"the replica of {self.name}", self._peer.export(self.name), earliest)
        self.site.tally["mirror points compared"] += 1

    def verify_some(self) -> None:
        """Compares one new snapshot, one new backup and the replica, while the volume is being written."""
        for copies in self._copies:
            until(partial(self._verify_new, copies))
        self._verify_replica()
        say(f"{self.site.name}: a new snapshot, a new backup and the replica are correct")

    def verify_all(self) -> None:
        """Compares every copy after the writes have ended. The newest of each kind must have all of them."""
        final = read_all(self.site, self.name)
        self.history.require_instant(self.name, final, self.history.acknowledged)
        self._verify_replica()
        self.site.ashlar(f"mirror verify {self.name}")
        for copies in self._copies:
            until(partial(self._verify_kept, copies, final, {}))
        require(self.site.ashlar("backup verify")["backups"] > 0, "`backup verify` has found no backups")
        say(f"{self.site.name}: the volume, its replica and all its snapshots and backups are correct")

    def _verify_kept(self, copies: Copies, final: bytes, images: dict[str, bytes]) -> None:
        copies.update(self.history.acknowledged)
        for name in copies.known.keys() - images.keys():
            images[name] = self._verify(copies, name)
        what = f"{self.site.name}: the {copies.kind} {sorted(copies.known)}"
        require(any(images[name] == final for name in copies.known), f"{what} lack the last writes")
        require(len(copies.known) == min(KEEP, len(images)), f"{what} are kept, of {len(images)} that were seen")

    def unprotect(self) -> None:
        """Deletes the schedules and the mirror with all their copies."""
        site = self.site
        for schedule in SCHEDULES:
            site.ashlar(f"schedule delete {schedule} --snapshots")
        site.ashlar(f"mirror disable {self.name} --delete-replica")
        for backup in self._backups():
            site.ashlar(f"backup delete {backup}")
        until(lambda: require(not self._peer.listed("volume list", self.name), f"{self.name} still has a replica"))
        if self._peer.listed("bin list", self.name):
            self._peer.ashlar(f"bin purge {self.name}")
        self._overwrite()
