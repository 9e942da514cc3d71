"""What Kubernetes stores through the CSI controller: a published volume and its snapshot."""

from pathlib import Path

from checks import eventually, require, require_preserved, require_same_bytes
from cluster import Cluster
from csi_calls import fields
from csi_client import Controller, controller
from disks import payload
from iscsi_client import IscsiLogin
from nbd_client import MIB

GIB = 1 << 30
NODE = "iqn.2026-01.test.release:node"
# A block volume with the access mode SINGLE_NODE_WRITER.
CAPABILITY = {1: {}, 3: {1: 1}}


class CsiData:
    """The constructor stores the data with the installed binary; the other methods check it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._scratch = cluster, cluster.home / "claim.raw"
        self._snapshotted, self._contents = (payload(cluster, seed, MIB) for seed in ("snapshot", "claim"))
        with controller(cluster, cluster.binary) as csi:
            self._volume = _create_volume(csi, "pvc-1")
            self._login = self._publish(csi, self._volume)
            eventually(lambda: self._login.write(self._snapshotted, self._scratch))
            self._snapshot = eventually(lambda: self._create_snapshot(csi))
            self._login.write(self._contents, self._scratch)

    def _publish(self, csi: Controller, volume: str) -> IscsiLogin:
        entries = fields(csi.call("ControllerPublishVolume", {1: volume, 2: NODE, 3: CAPABILITY}), 1)
        context = {fields(entry, 1)[0].decode(): fields(entry, 2)[0].decode() for entry in entries}
        port = self._cluster.iscsi_port
        require_preserved("the portals", context["portals"], f"127.0.0.1:{port}")
        return IscsiLogin(port, context["target"], NODE, context["chapUser"], context["chapSecret"])

    def _create_snapshot(self, csi: Controller) -> str:
        (snapshot,) = fields(csi.call("CreateSnapshot", {1: self._volume, 2: "snapshot-1"}), 1)
        require(fields(snapshot, 5), "the CSI snapshot is not ready")
        return str(fields(snapshot, 2)[0].decode())

    def _require_contents(self, login: IscsiLogin, expected: bytes) -> None:
        require_same_bytes("the CSI volume", eventually(lambda: login.read(self._scratch)), expected)

    def verify(self) -> None:
        self._require_contents(self._login, self._contents)
        self.repeat_calls(self._cluster.binary)

    def repeat_calls(self, plugin: Path) -> None:
        """Kubernetes does this after a restart."""
        with controller(self._cluster, plugin) as csi:
            repeated = _create_volume(csi, "pvc-1"), self._create_snapshot(csi), self._publish(csi, self._volume)
        require_preserved("the repeated CSI calls", repeated, (self._volume, self._snapshot, self._login))

    def continue_working(self) -> None:
        with controller(self._cluster, self._cluster.binary) as csi:
            restored = _create_volume(csi, "pvc-2", self._snapshot)
            self._require_contents(self._publish(csi, restored), self._snapshotted)
            expanded = csi.call("ControllerExpandVolume", {1: self._volume, 2: {1: 2 * GIB}, 4: CAPABILITY})
            require_preserved("the expanded size", fields(expanded, 1), [2 * GIB])
            csi.call("DeleteSnapshot", {1: self._snapshot})
            self._require_contents(self._login, self._contents)
            csi.call("ControllerUnpublishVolume", {1: self._volume, 2: NODE})
            csi.call("DeleteVolume", {1: self._volume})


def _create_volume(csi: Controller, name: str, snapshot: str | None = None) -> str:
    source = {6: {1: {1: snapshot}}} if snapshot else {}
    (volume,) = fields(csi.call("CreateVolume", {1: name, 2: {1: GIB}, 3: CAPABILITY, **source}), 1)
    return str(fields(volume, 2)[0].decode())
