"""A running cluster with everything that the release can store."""

from contextlib import ExitStack
from typing import Protocol

import binaries
from admin_data import AdminData
from api_data import ApiData
from backup_data import BackupData, EncryptedBackupData, ScheduleData
from block_data import BlockData
from cluster import Cluster, small_cluster
from csi_data import CsiData
from encryption_data import EncryptionData
from mirror_data import MirrorData
from move_data import MoveData, TieringData
from nvme_data import NvmeData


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
        if binaries.release_has("0.3.0"):
            cluster.json("osd", "cache", "add", "4", "--cache", str(cluster.home / "ssd"), "--cache-size", "64MiB")
            cluster.wait_in_sync()
            # This comes early, so that the idle time of its volume passes while the rest is stored.
            tiering = TieringData(cluster)
        if binaries.release_has("0.2.0"):
            self.peer = stack.enter_context(small_cluster(binaries.released()))
            self.mirrors = MirrorData(cluster, self.peer, encrypts=binaries.release_has("0.3.0"))
            self._more = [
                self.mirrors,
                BackupData(cluster),
                ScheduleData(cluster),
                CsiData(cluster),
                AdminData(cluster),
            ]
        if binaries.release_has("0.3.0"):
            self.encryption, self.encrypted_backups = EncryptionData(cluster), EncryptedBackupData(cluster)
            tiering.wait_until_moved()
            self.moves = MoveData(cluster)
            self._more += [self.moves, tiering, self.encrypted_backups, NvmeData(cluster), self.encryption]
        self.blocks.note_settings()
        self.audit_export = str(cluster.home / "audit.jsonl")
        cluster.json("audit", "export", self.audit_export)

    def verify(self) -> None:
        self.blocks.verify()
        self.api.verify()
        for data in self._more:
            data.verify()
        self.cluster.json("audit", "verify", self.audit_export)

    def continue_working(self) -> None:
        self.blocks.restore_from_bin()
        self.blocks.overwrite()
        self.api.extend_and_restore_backups()
        for data in self._more:
            data.continue_working()
        self.cluster.json("scrub", "--deep", "--wait")
