"""Migrations between pools that the release leaves half done, and a tiering schedule."""

from typing import Any

from block_data import EC_POOL
from checks import BLOCK, eventually, require, require_preserved
from cluster import Cluster
from disks import SIZE, SIZE_OPTION, connect, payload, require_exported, require_served, scribble, scribble_detached
from nbd_client import MIB

# At the lowest rate a job reports its first progress within seconds, and needs half a minute for the rest.
RATE, MOVED_SIZE = "1MiB", 36 * MIB
STORED_JOB_KEYS = ("id", "kind", "volume", "total", "paused")


class Move:
    """An attached volume whose migration is paused after it has copied some of the data."""

    def __init__(self, cluster: Cluster, volume: str, has_snapshot: bool) -> None:
        self._cluster, self._volume = cluster, volume
        cluster.json("volume", "create", volume, "--size", str(MOVED_SIZE))
        cluster.json("volume", "attach", volume)
        # A job skips what was never written, so the volume is filled.
        self._contents = payload(cluster, volume, MOVED_SIZE)
        with connect(cluster, volume) as disk:
            for offset in range(0, MOVED_SIZE, MIB):
                disk.write(offset, self._contents[offset : offset + MIB])
        self._snapshots = {f"{volume}@first": self._contents} if has_snapshot else {}
        for snapshot in self._snapshots:
            cluster.json("snapshot", "create", snapshot)
        # The snapshots are copied before the cutover. Without any, the cutover comes first.
        self._pool = "default" if has_snapshot else EC_POOL
        self.job: dict[str, Any] = {}

    def start(self) -> None:
        started = self._cluster.json("volume", "migrate", self._volume, "--pool", EC_POOL, "--rate", RATE, "--no-wait")
        self.job = {key: started[key] for key in STORED_JOB_KEYS}

    def _job(self, verb: str, *arguments: str) -> Any:
        return self._cluster.json("job", verb, str(self.job["id"]), *arguments)

    def pause_half_done(self) -> None:
        eventually(lambda: require(self._job("show")["position"], f"the job of {self._volume} has copied nothing"))
        paused = self._job("pause")
        require(0 < paused["position"] < paused["total"], f"the job is not half done: {paused}")
        self.job["paused"], self._position = True, paused["position"]
        # These writes land on both sides of the job's position.
        self._contents = scribble(self._cluster, self._volume, self._contents, f"job {self.job['id']}")

    def resume(self) -> None:
        self._job("resume")
        self.job["paused"] = False
        eventually(lambda: require_preserved(f"the job of {self._volume}", self._job("show"), {"state": "running"}))

    def verify(self) -> None:
        if self.job:
            job = self._job("show")
            require_preserved(f"the job of {self._volume}", job, self.job)
            require(job["position"] >= self._position, f"the job has lost its progress: {job}")
        self._verify_volume()

    def _verify_volume(self) -> None:
        require_preserved(self._volume, self._cluster.json("volume", "show", self._volume), {"pool": self._pool})
        require_served(self._cluster, self._volume, self._contents)
        for snapshot, contents in self._snapshots.items():
            require_exported(self._cluster, snapshot, contents, MOVED_SIZE)

    def finish(self) -> None:
        cluster = self._cluster
        if self.job:
            self._job("rate", "none")
        if self.job.get("paused"):
            self._job("resume")
        self._contents = scribble(cluster, self._volume, self._contents, f"{self._volume} again")
        # A volume without an origin no longer reads from the old pool.
        done = {"pool": EC_POOL, "origin": None, "job": None}
        eventually(lambda: require_preserved(self._volume, cluster.json("volume", "show", self._volume), done))
        self.job, self._pool = {}, EC_POOL
        self._verify_volume()


class MoveData:
    """The constructor begins one migration that is past its cutover, and one that is still copying a snapshot."""

    def __init__(self, cluster: Cluster) -> None:
        self._before_cutover = Move(cluster, "moving-snapshots", has_snapshot=True)
        self.past_cutover = Move(cluster, "moving", has_snapshot=False)
        self._moves = (self._before_cutover, self.past_cutover)
        for move in self._moves:
            move.start()
        for move in self._moves:
            move.pause_half_done()
        self.verify()

    def repeat_after_metadata_restore(self) -> None:
        """A restore cancels a migration that is copying snapshots (docs/guide/recover.md)."""
        move = self._before_cutover
        move.job = {}
        move.verify()
        # The cancelled job's copies have to be deleted first.
        eventually(move.start)
        move.finish()

    def verify(self) -> None:
        for move in self._moves:
            move.verify()

    def continue_working(self) -> None:
        for move in self._moves:
            move.finish()


class TieringData:
    """The constructor creates the schedule. Its first move takes the idle time, so `wait_until_moved` is separate."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._contents = {}
        for volume in ("cooled", "cooling"):
            cluster.json("volume", "create", volume, *SIZE_OPTION)
            self._contents[volume] = scribble_detached(cluster, volume, bytes(SIZE), volume)
        cluster.json("volume", "label", "cooled", "tier=auto")
        pools = ("--fast-pool", "default", "--cheap-pool", EC_POOL)
        limits = ("--max-moves", "4", "--rate", "100MiB")
        cluster.json(
            "schedule", "create", "tiering", *pools, *limits, "--label", "tier=auto", "--idle", "10s", "--every", "2s"
        )
        self._report = self._shown()

    def _shown(self) -> dict[str, Any]:
        schedule = self._cluster.json("schedule", "show", "tiering")
        return {key: schedule[key] for key in ("id", "action", "target", "every_seconds", "tiering")}

    def _require_in(self, volume: str, pool: str) -> None:
        require_preserved(volume, self._cluster.json("volume", "show", volume), {"pool": pool, "job": None})

    def wait_until_moved(self) -> None:
        eventually(lambda: self._require_in("cooled", EC_POOL))

    def verify(self) -> None:
        require_preserved("`schedule show`", self._shown(), self._report)
        self._require_in("cooled", EC_POOL)
        self._require_in("cooling", "default")
        require_exported(self._cluster, "cooled", self._contents["cooled"])

    def continue_working(self) -> None:
        """The release's schedule must bring the used volume back, and move the other one out."""
        cluster = self._cluster
        # A metadata restore pauses the schedules.
        cluster.json("schedule", "resume", "tiering")
        cluster.json("volume", "label", "cooling", "tier=auto")
        cluster.json("volume", "attach", "cooled")

        def use_until_both_have_moved() -> None:
            with connect(cluster, "cooled") as disk:
                disk.read(0, BLOCK)
            self._require_in("cooled", "default")
            self._require_in("cooling", EC_POOL)

        eventually(use_until_both_have_moved)
        cluster.json("schedule", "pause", "tiering")
        require_served(cluster, "cooled", self._contents["cooled"])
        require_exported(cluster, "cooling", self._contents["cooling"])
