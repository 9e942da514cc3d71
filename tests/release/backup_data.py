"""A repository of `ashlar backup`, and schedules of snapshots, backups and metadata backups."""

from typing import Any

from checks import BLOCK, eventually, require, require_preserved
from cluster import Cluster
from disks import SIZE, SIZE_OPTION, connect, require_exported, scribble_detached

SCHEDULES = ("snapshots", "backups", "metadata")
STORED_KEYS = ("id", "name", "action", "target", "every_seconds", "cron", "timezone", "keep", "volumes", "snapshots")


class BackupData:
    """The constructor stores a full and an incremental backup with the installed binary."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        (cluster.home / "repository").mkdir()
        cluster.json("volume", "create", "saved", *SIZE_OPTION)
        self._contents = scribble_detached(cluster, "saved", bytes(SIZE), "saved")
        self._backups: dict[str, bytes] = {}
        self._change_and_back_up()
        self._change_and_back_up()
        self._list = self._backup("list")

    def _backup(self, *arguments: str) -> Any:
        return self._cluster.json("backup", *arguments, "--repository", str(self._cluster.home / "repository"))

    def _change_and_back_up(self) -> Any:
        """Changes only the first block, so that an incremental backup stores less than the volume."""
        block = bytes([len(self._backups)]) * BLOCK
        self._cluster.json("volume", "attach", "saved")
        with connect(self._cluster, "saved") as disk:
            disk.write(0, block)
        self._cluster.json("volume", "detach", "saved")
        self._contents = block + self._contents[BLOCK:]
        report = self._backup("create", "saved", "--description", "of the release test")
        self._backups[report["id"]] = self._contents
        return report

    def verify(self) -> None:
        require_preserved("`backup list`", self._backup("list"), self._list)
        require_preserved("`backup verify`", self._backup("verify"), {"backups": 2, "fault_count": 0})

    def continue_working(self) -> None:
        """Extends the chain, deletes its full backup, and restores the others."""
        report = self._change_and_back_up()
        require(report["stored_bytes"] < SIZE // 2, f"the backup is not incremental: {report}")
        first, *others = self._backups
        self._backup("delete", first)
        for index, backup in enumerate(others):
            self._backup("restore", backup, f"restored-{index}")
            require_exported(self._cluster, f"restored-{index}", self._backups[backup])


class ScheduleData:
    """The constructor creates the schedules with the installed binary, and waits for their first runs."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        cluster.json("volume", "create", "scheduled", *SIZE_OPTION)
        cluster.json("volume", "label", "scheduled", "tier=gold")
        self._contents = scribble_detached(cluster, "scheduled", bytes(SIZE), "scheduled")
        daily = ("--every", "1d", "--keep-last", "1")
        cluster.json("schedule", "create", "snapshots", "--label", "tier=gold", "--timezone", "Europe/Berlin", *daily)
        cluster.json("schedule", "create", "backups", "--backup", "--volumes", "scheduled", *daily)
        cluster.json("schedule", "create", "metadata", "--metadata", str(cluster.home / "metadata"), *daily)
        self._copies = eventually(self._only_copies)
        self._reports = self._shown()

    def _shown(self) -> list[dict[str, Any]]:
        shown = (self._cluster.json("schedule", "show", name) for name in SCHEDULES)
        return [{key: schedule[key] for key in STORED_KEYS} for schedule in shown]

    def _only_copies(self) -> list[str]:
        """Returns the one copy that each schedule keeps. Fails while one is running."""
        cluster = self._cluster
        states = [schedule["state"] for schedule in cluster.json("schedule", "list")]
        require(set(states) <= {"waiting", "paused"}, f"the schedules are {states}")
        copies = [
            [snapshot["name"] for snapshot in cluster.json("schedule", "show", "snapshots")["snapshots"]],
            [backup["id"] for backup in cluster.json("backup", "list", "scheduled")["backups"]],
            [file.name for file in cluster.home.glob("metadata/*")],
        ]
        require(all(len(names) == 1 for names in copies), f"the schedules keep {copies}")
        return [names[0] for names in copies]

    def verify(self) -> None:
        require_preserved("`schedule show`", self._shown(), self._reports)
        require_preserved("the scheduled copies", eventually(self._only_copies), self._copies)
        require_exported(self._cluster, f"scheduled@{self._copies[0]}", self._contents)

    def continue_working(self) -> None:
        """Lets each schedule run again, which must expire the release's copy."""
        cluster = self._cluster
        contents = scribble_detached(cluster, "scheduled", self._contents, "scheduled again")
        for name in SCHEDULES:
            cluster.json("schedule", "set", name, "--every", "2s")
            # A metadata restore pauses the schedules.
            cluster.json("schedule", "resume", name)

        def replaced() -> list[str]:
            copies = self._only_copies()
            require(set(copies).isdisjoint(self._copies), f"some of {self._copies} have not expired")
            return copies

        snapshot, backup, _ = eventually(replaced)
        for name in SCHEDULES:
            cluster.json("schedule", "pause", name)
        require_exported(cluster, f"scheduled@{snapshot}", contents)
        cluster.json("backup", "restore", backup, "scheduled-copy")
        require_exported(cluster, "scheduled-copy", contents)
