"""A running cluster with everything that the release can store."""

from contextlib import ExitStack
from typing import Protocol

import binaries
from admin_data import AdminData
from api_data import ApiData
from backup_data import BackupData, ScheduleData
from block_data import BlockData
from cluster import Cluster, small_cluster
from csi_data import CsiData
from mirror_data import MirrorData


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
        self._more: list[Data] = []
        if binaries.release_has("0.2.0"):
            self.peer = stack.enter_context(small_cluster(binaries.released()))
            self.mirrors = MirrorData(cluster, self.peer)
            self._more = [
                self.mirrors,
                BackupData(cluster),
                ScheduleData(cluster),
                CsiData(cluster),
                AdminData(cluster),
            ]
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
