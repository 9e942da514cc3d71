"""A repository of `ashlar backup`, and schedules of snapshots, backups and metadata backups."""

from typing import Any

import binaries
from checks import BLOCK, eventually, require, require_preserved
from cluster import Cluster
from disks import SIZE, SIZE_OPTION, connect, require_exported, scribble_detached

SCHEDULES = ("snapshots", "backups", "metadata")
SLICE = 8 << 10
SMALL_SIZE = 64 << 10
BACKUP_PASSPHRASE = "the repository's passphrase"
STORED_KEYS = ("id", "name", "action", "target", "every_seconds", "cron", "timezone", "keep", "volumes", "snapshots")


class BackupData:
    """The constructor stores a full and an incremental backup with the installed binary."""

    volume, repository = "saved", "repository"

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        (cluster.home / self.repository).mkdir()
        self.options: tuple[str, ...] = ("--repository", str(cluster.home / self.repository))
        self._contents = self._create_volume_and_repository()
        self._backups: dict[str, bytes] = {}
        self._change_and_back_up()
        stored = self._change_and_back_up()["stored_bytes"]
        if binaries.release_has("0.4.0"):
            require(stored <= 2 * SLICE, f"the change of one block has stored {stored} bytes instead of a slice")
        self._list = self._backup("list")

    def _create_volume_and_repository(self) -> bytes:
        """Returns the volume's contents. The first backup initialises a plain repository."""
        self._cluster.json("volume", "create", self.volume, *SIZE_OPTION)
        return scribble_detached(self._cluster, self.volume, bytes(SIZE), self.volume)

    def _backup(self, *arguments: str) -> Any:
        return self._cluster.json("backup", *arguments, *self.options)

    def _change_and_back_up(self) -> Any:
        """Changes only the first block, so that an incremental backup stores less than the volume."""
        block = bytes([len(self._backups)]) * BLOCK
        self._cluster.json("volume", "attach", self.volume)
        with connect(self._cluster, self.volume) as disk:
            disk.write(0, block)
        self._cluster.json("volume", "detach", self.volume)
        self._contents = block + self._contents[BLOCK:]
        report = self._backup("create", self.volume, "--description", "of the release test")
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
            self._backup("restore", backup, f"{self.volume}-{index}")
            require_exported(self._cluster, f"{self.volume}-{index}", self._backups[backup], len(self._contents))


class EncryptedBackupData(BackupData):
    """The same backups, of an encrypted volume in an encrypted repository."""

    volume, repository = "secret", "encrypted-repository"

    def _create_volume_and_repository(self) -> bytes:
        self.passphrase_file = self._cluster.secret_file("backup-passphrase", BACKUP_PASSPHRASE)
        self.options += ("--passphrase-file", self.passphrase_file)
        self._backup("init", "--encrypt")
        if self._cluster.keeps_data_small and not binaries.release_has("0.4.0"):
            # That release encrypts whole pieces of up to 4 MiB, which do not compress.
            self._cluster.json("volume", "create", self.volume, "--size", str(SMALL_SIZE), "--encrypt")
            return bytes(SMALL_SIZE)
        self._cluster.json("volume", "create", self.volume, *SIZE_OPTION, "--encrypt")
        return scribble_detached(self._cluster, self.volume, bytes(SIZE), self.volume)

    def verify(self) -> None:
        super().verify()
        repository = self.options[:2]
        refused = self._cluster.run("backup", "list", *repository, ASHLAR_BACKUP_PASSPHRASE="a wrong passphrase")
        require(refused.returncode == 1 and "passphrase" in refused.stderr, f"a wrong passphrase gives {refused}")

    def continue_working(self) -> None:
        """Changes the passphrase first, which rewrites the release's key file."""
        changed = "the repository's next passphrase"
        self._backup("passphrase", "change", "--new-passphrase-file", self._cluster.secret_file("changed", changed))
        self._cluster.secret_file("backup-passphrase", changed)
        super().continue_working()
        restored = self._cluster.json("volume", "show", f"{self.volume}-0")
        require_preserved("the restored volume", restored, {"encrypted": True})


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
        states = [schedule["state"] for schedule in cluster.json("schedule", "list") if schedule["name"] in SCHEDULES]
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
