"""A running cluster with everything that the release can store."""

from contextlib import ExitStack
from typing import Protocol

import binaries
from admin_data import AdminData
from api_data import ApiData
from backup_data import BackupData, EncryptedBackupData, ScheduleData
from block_data import BlockData
from checks import require
from cluster import Cluster, small_cluster
from csi_data import CsiData
from encryption_data import EncryptionData
from import_data import ImportData
from lock_data import LockedBackupData, LockedSnapshotData
from mirror_data import MirrorData
from move_data import MoveData, TieringData
from notify_data import NotifyData
from nvme_data import NvmeData
from totp_data import TotpData

# The superblock has at least this version on a disk of the newest format (docs/internals/formats.md).
CONVERTED_SUPERBLOCK = 4


class Data(Protocol):
    def verify(self) -> None: ...

    def continue_working(self) -> None: ...


class ReleasedCluster:
    """Fills a cluster that is running. The mirror peer has the release's binary, and ends with `stack`."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self.cluster = cluster
        self.blocks = BlockData(cluster)
        self.api = ApiData(cluster)
        self.mirrors: MirrorData | None = None
        self.moves: MoveData | None = None
        self._more: list[Data] = []
        self.clusters = [cluster]
        if binaries.release_has("0.3.0"):
            cluster.json("osd", "cache", "add", "4", "--cache", str(cluster.home / "ssd"), "--cache-size", "64MiB")
            cluster.wait_in_sync()
            # This comes early, so that the idle time of its volume passes while the rest is stored.
            tiering = TieringData(cluster)
        if binaries.release_has("0.2.0"):
            self.add_mirrors(stack)
            backups, schedules, self.csi = BackupData(cluster), ScheduleData(cluster), CsiData(cluster)
            self._more += [backups, schedules, self.csi, AdminData(cluster)]
        if binaries.release_has("0.3.0"):
            self.encryption, self.encrypted_backups = EncryptionData(cluster), EncryptedBackupData(cluster)
            tiering.wait_until_moved()
            self.moves = MoveData(cluster)
            self._more += [self.moves, tiering, self.encrypted_backups, NvmeData(cluster), self.encryption]
        if binaries.release_has("0.4.0"):
            self.blocks.create_local_volume()
            self.imports, self.notify = ImportData(cluster, stack), NotifyData(cluster, stack)
            self.totp, self.locked_backups = TotpData(cluster, self.api), LockedBackupData(cluster)
            self._more += [self.imports, self.notify, self.totp, self.locked_backups, LockedSnapshotData(cluster)]
        self.blocks.note_settings()
        self.audit_export = str(cluster.home / "audit.jsonl")
        cluster.json("audit", "export", self.audit_export)

    def add_mirrors(self, stack: ExitStack) -> MirrorData:
        self.peer = stack.enter_context(small_cluster(binaries.released()))
        self.clusters.append(self.peer)
        self.mirrors = MirrorData(self.cluster, self.peer, encrypts=binaries.release_has("0.3.0"))
        self._more.append(self.mirrors)
        return self.mirrors

    def verify(self) -> None:
        self.blocks.verify()
        self.api.verify()
        for data in self._more:
            data.verify()
        self.cluster.json("audit", "verify", self.audit_export)

    def finish_upgrade(self) -> None:
        # A disk without a checkpoint has nothing to convert, and on a busy machine the tests do not fill its log.
        self.cluster.json("volume", "create", "wiped", "--size", "64MiB", "--provision", "eager")
        self.cluster.json("volume", "delete", "wiped", "--secure")
        self.cluster.finish_upgrade()
        self.blocks.expect_level_8()

    def continue_working(self) -> None:
        self.blocks.restore_from_bin()
        self.blocks.overwrite()
        self.api.extend_and_restore_backups()
        for data in self._more:
            data.continue_working()
        self.cluster.json("scrub", "--deep", "--wait")

    def reopen_disks(self) -> None:
        """After the upgrade, every disk must have the newest format and the same data."""
        cluster = self.cluster
        cluster.down()
        cluster.check_disks()
        versions = cluster.superblock_versions()
        require(min(versions) >= CONVERTED_SUPERBLOCK, f"a disk was not converted: the superblocks are {versions}")
        cluster.up()
        self.blocks.verify_contents()
        if self.mirrors:
            self.mirrors.change()
