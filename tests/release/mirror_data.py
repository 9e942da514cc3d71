"""Two paired clusters, with a mirror in each direction."""

from checks import eventually, require, require_preserved
from cluster import Cluster
from disks import SIZE, SIZE_OPTION, require_exported, scribble_detached

# With this RPO, only `mirror sync` takes a point, so the test knows what each replica holds.
RPO = ("--rpo", "1d")
STORED_KEYS = ("id", "name", "peer", "role")


class Mirror:
    """Mirrors detached volumes, whose contents are given by name, as one group."""

    def __init__(self, name: str, primary: Cluster, replica: Cluster, contents: dict[str, bytes]) -> None:
        self._name, self._primary, self._replica, self.contents = name, primary, replica, contents
        primary.json("mirror", "enable", "--group", name, "--volumes", ",".join(contents), "--peer", "peer", *RPO)
        self._changes = 0
        self.sync()

    def sync(self) -> None:
        # The first attempts may meet an API instance that has just started.
        eventually(lambda: self._primary.json("mirror", "sync", self._name))
        self.verify()

    def verify(self) -> None:
        for volume, contents in self.contents.items():
            require_exported(self._primary, volume, contents)
            require_exported(self._replica, volume, contents)

    def change(self) -> None:
        """Writes to the primary, and waits for the replica."""
        self._changes += 1
        for volume, contents in self.contents.items():
            self.contents[volume] = scribble_detached(self._primary, volume, contents, f"{volume} {self._changes}")
        self.sync()

    def log_refused_revert(self) -> None:
        """Up to level 6 this refusal is in the metadata log. A replay under later rules would discard writes."""
        volume = next(iter(self.contents))
        self._primary.json("snapshot", "create", f"{volume}@stale")
        self.change()
        refused = self._primary.run("snapshot", "revert", f"{volume}@stale")
        require(refused.returncode == 1 and "mirror" in refused.stderr, f"the revert gives {refused}")
        self._primary.json("snapshot", "delete", f"{volume}@stale")

    def switch_over(self) -> None:
        self._primary.json("mirror", "switchover", self._name)
        self._primary, self._replica = self._replica, self._primary


class MirrorData:
    """The constructor pairs the clusters with their installed binaries. `here` mirrors its `existing` volumes.

    With `encrypts`, one new volume of `here` is encrypted, and so is its replica.
    """

    def __init__(
        self, here: Cluster, peer: Cluster, existing: dict[str, bytes] | None = None, encrypts: bool = False
    ) -> None:
        self._sites = here, peer
        for site in self._sites:
            site.up("--mirror-listen", f"127.0.0.1:{site.mirror_port}")
        self.pair(here, peer)
        self._encrypts = encrypts
        options = ("--encrypt",) if encrypts else ()
        sent = existing or _create_volume(here, "sent-a") | _create_volume(here, "sent-b", *options)
        self.outgoing = Mirror("outgoing", here, peer, sent)
        self.incoming = Mirror("incoming", peer, here, _create_volume(peer, "received"))
        self._reports = self._statuses()

    @staticmethod
    def pair(inviter: Cluster, joiner: Cluster, *options: str) -> None:
        token = eventually(lambda: inviter.json("mirror", "peer", "token", "peer", *options))["token"]
        joiner.json("mirror", "peer", "add", "peer", token, *options)

    def _statuses(self) -> list[list[dict[str, str]]]:
        return [
            [{key: mirror[key] for key in STORED_KEYS} for mirror in site.json("mirror", "status")]
            for site in self._sites
        ]

    def verify(self) -> None:
        """Checks the roles and the data of both sides, and changes none."""
        eventually(lambda: require_preserved("`mirror status`", self._statuses(), self._reports))
        self.outgoing.verify()
        self.incoming.verify()

    def change(self) -> None:
        self.outgoing.change()
        self.incoming.change()

    def continue_working(self) -> None:
        """Sends changes in both directions, before and after a switchover."""
        self.change()
        self.outgoing.switch_over()
        self.incoming.switch_over()
        self.change()
        for site in self._sites:
            require(len(site.json("mirror", "verify", "--all")) == 2, "`mirror verify` has left out a mirror")
            if self._encrypts:
                require_preserved("sent-b", site.json("volume", "show", "sent-b"), {"encrypted": True})


def _create_volume(cluster: Cluster, name: str, *options: str) -> dict[str, bytes]:
    cluster.json("volume", "create", name, *SIZE_OPTION, *options)
    return {name: scribble_detached(cluster, name, bytes(SIZE), name)}
