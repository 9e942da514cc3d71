"""What is stored through the administration API: a volume, its snapshot and a mute."""

from typing import Any

import binaries
from api_client import Api, administrator, openrc
from block_data import EC_POOL
from checks import eventually, require_preserved
from cluster import Cluster
from disks import SIZE, require_exported, scribble_detached

ROOT = "/admin/v1"


class AdminData:
    """The constructor stores the data with the running API; the other methods check it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._api = cluster, administrator(cluster)
        self._call("POST", "/volumes", {"name": "managed", "size": SIZE})
        self._snapshotted = scribble_detached(cluster, "managed", bytes(SIZE), "managed@first")
        self._call("POST", "/volumes/managed/snapshots", {"name": "first"})
        self._contents = scribble_detached(cluster, "managed", self._snapshotted, "managed")
        self._call("POST", "/health/mute", {"code": "OSD_DOWN", "subject": "osd.4", "seconds": 86400})
        self._mutes = cluster.json("health", "mutes")
        self._has_cluster_authority = binaries.release_has("0.3.0")

    def _call(self, method: str, path: str, body: Any = None) -> Any:
        return self._api.call(method, ROOT + path, body)

    def verify(self) -> None:
        """The API's lists must agree with the command line's, which the other modules compare with the release's."""
        cluster = self._cluster
        require_preserved("`health mutes`", cluster.json("health", "mutes"), self._mutes)
        require_exported(cluster, "managed", self._contents)
        self._require_listed("/mirrors", "name", cluster.json("mirror", "status"))
        self._require_listed("/schedules", "id", cluster.json("schedule", "list"))

    def _require_listed(self, path: str, key: str, expected: list[Any]) -> None:
        def listed() -> list[str]:
            return sorted(item[key] for item in self._call("GET", path)["items"])

        eventually(lambda: require_preserved(f"GET {path}", listed(), sorted(item["name"] for item in expected)))

    def continue_working(self) -> None:
        self._call("POST", "/volumes/managed/clone", {"snapshot": "first", "name": "managed-clone"})
        self._call("POST", "/volumes/managed/revert", {"snapshot": "first"})
        for volume in ("managed", "managed-clone"):
            require_exported(self._cluster, volume, self._snapshotted)
        self._call("POST", "/health/unmute", {"code": "OSD_DOWN", "subject": "osd.4"})
        require_preserved("`health mutes`", self._cluster.json("health", "mutes"), [])
        if self._has_cluster_authority:
            self._use_cluster_authority()

    def _use_cluster_authority(self) -> None:
        """Changing a pool needs the authority that the release gave to `admin`, which is checked at sign-in."""
        session = Api(self._cluster.api_port).open_session("admin", openrc(self._cluster)["OS_PASSWORD"])
        session.call("POST", f"{ROOT}/pools/{EC_POOL}/settings", {"retention": 600})
        require_preserved("the pool", self._cluster.json("pool", "show", EC_POOL), {"space": {"bin_retention": 600}})
