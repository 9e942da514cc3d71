"""Locked snapshots, and a repository of locked backups."""

from typing import Any

from backup_data import BackupData
from checks import require, require_preserved
from cluster import Cluster
from disks import SIZE, SIZE_OPTION, require_exported, scribble_detached

COMPLIANCE = ("--mode", "compliance", "--accept-irreversible")


def _require_locked(cluster: Cluster, *command: str) -> None:
    refused = cluster.run(*command)
    require(refused.returncode == 1 and "lock" in refused.stderr, f"a lock does not refuse {refused}")


class LockedSnapshotData:
    """The constructor stores a snapshot with each mode of lock, with the installed binary."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        cluster.json("volume", "create", "audited", *SIZE_OPTION)
        self._contents: dict[str, bytes] = {}
        contents = bytes(SIZE)
        for snapshot, mode in (("audited@governance", ()), ("audited@compliance", COMPLIANCE)):
            contents = self._contents[snapshot] = scribble_detached(cluster, "audited", contents, snapshot)
            cluster.json("snapshot", "create", snapshot)
            cluster.json("snapshot", "lock", snapshot, "--for", "30d", *mode)

    def verify(self) -> None:
        cluster = self._cluster
        _require_locked(cluster, "volume", "delete", "audited", "--snapshots", "--now")
        for snapshot, contents in self._contents.items():
            lock = {"mode": snapshot.partition("@")[2]}
            require_preserved(snapshot, cluster.json("snapshot", "show", snapshot), {"lock": lock})
            _require_locked(cluster, "snapshot", "delete", snapshot)
            require_exported(cluster, snapshot, contents)

    def continue_working(self) -> None:
        cluster = self._cluster
        _require_locked(cluster, "snapshot", "unlock", "audited@compliance")
        cluster.json("snapshot", "unlock", "audited@governance")
        cluster.json("snapshot", "delete", "audited@governance")
        del self._contents["audited@governance"]
        self.verify()


class LockedBackupData(BackupData):
    """The repository's policy gives each backup a governance lock. The last one's is then made a compliance lock."""

    volume, repository = "retained", "locked-repository"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._governed, self._compliant = self._backups
        self._backup("lock", self._compliant, "--for", "90d", *COMPLIANCE)
        self._list, self._policy = self._backup("list"), self._backup("policy")

    def _create_volume_and_repository(self) -> bytes:
        contents = super()._create_volume_and_repository()
        self._backup("init")
        self._backup("policy", "--lock", "30d")
        return contents

    def _require_refused(self, verb: str, backup: Any) -> None:
        _require_locked(self._cluster, "backup", verb, backup, *self.options)

    def verify(self) -> None:
        require_preserved("`backup policy`", self._backup("policy"), self._policy)
        for backup in self._backups:
            self._require_refused("delete", backup)
        super().verify()

    def continue_working(self) -> None:
        self._require_refused("unlock", self._compliant)
        self._backup("unlock", self._governed)
        super().continue_working()
        # The release's policy has locked the new backup.
        self._require_refused("delete", list(self._backups)[-1])
