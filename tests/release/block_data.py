"""What an operator stores with the command line: pools, volumes, snapshots, clones, the bin, QoS and iSCSI."""

from dataclasses import replace
from typing import Any

from checks import eventually, require, require_preserved, require_same_bytes
from cluster import Cluster
from disks import SIZE, SIZE_OPTION, payload, require_exported, require_served, scribble, scribble_detached
from iscsi_client import IscsiLogin
from nbd_client import MIB

EC_POOL, LOCAL_POOL = "coded", "near"
INITIATOR = "iqn.2026-01.test.release:host"
CHAP_USER, CHAP_SECRET = "release", "release-chap-secret"
# These keys change with gateway restarts and background work, so they are not compared.
VOLATILE_KEYS = {"generation", "active", "space", "job", "merges", "pg_count", "pg_target"}


class BlockData:
    """The constructor stores the data with the installed binary; the other methods check it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.attached: dict[str, bytes] = {}
        self.detached: dict[str, bytes] = {}
        self._pools = ["default", EC_POOL]
        cluster.json("pool", "create", EC_POOL, "--ec", "2+2", "--over-commit", "50")
        cluster.wait_in_sync()
        self.create_family("replicated", "default")
        self.create_family("erasure", EC_POOL)
        self._create_thick_volumes()
        self._create_binned_volume()
        self._create_iscsi_target()
        cluster.json("snapshot", "group", "create", "group", "--volumes", "replicated,erasure")
        self.detached |= {f"{volume}@group": self.attached[volume] for volume in ("replicated", "erasure")}
        cluster.json("qos", "set", "replicated", "total_iops_sec=5000", "write_bytes_sec=200MiB", "weight=3000")
        cluster.json("qos", "set", "erasure", "read_iops_sec=4000", "--attachment")
        self._reports: dict[tuple[str, ...], Any] = {}

    def create_local_volume(self) -> None:
        cluster = self._cluster
        cluster.json("pool", "create", LOCAL_POOL, "--replicas", "3", "--local")
        cluster.wait_in_sync()
        self._pools.append(LOCAL_POOL)
        self.create_family("nearby", LOCAL_POOL)

    def note_settings(self) -> None:
        """Must follow everything that adds to the lists of targets and of the bin."""
        self._reports = {query: _without_volatile_keys(self._cluster.json(*query)) for query in self._queries()}

    def expect_level_8(self) -> None:
        """From then on, an erasure-coded pool needs k + 1 shards for a write."""
        self._reports["pool", "show", EC_POOL]["min_size"] = 3

    def create_family(self, volume: str, pool: str) -> None:
        """Creates a volume with two snapshots and a clone, each with different contents."""
        cluster, clone, contents = self._cluster, f"{volume}-clone", bytes(SIZE)
        cluster.json("volume", "create", volume, *SIZE_OPTION, "--pool", pool)
        cluster.json("volume", "attach", volume)
        for snapshot in (f"{volume}@first", f"{volume}@second"):
            contents = self.detached[snapshot] = scribble(cluster, volume, contents, snapshot)
            cluster.json("snapshot", "create", snapshot)
        self.attached[volume] = scribble(cluster, volume, contents, volume)
        cluster.json("volume", "clone", f"{volume}@first", clone)
        self.detached[clone] = scribble_detached(cluster, clone, self.detached[f"{volume}@first"], clone)

    def _create_thick_volumes(self) -> None:
        for mode in ("lazy", "eager"):
            self._cluster.json("volume", "create", mode, *SIZE_OPTION, "--provision", mode)
            self.detached[mode] = scribble_detached(self._cluster, mode, bytes(SIZE), mode)

    def _create_binned_volume(self) -> None:
        cluster = self._cluster
        cluster.json("volume", "create", "binned", *SIZE_OPTION)
        kept = scribble_detached(cluster, "binned", bytes(SIZE), "binned@kept")
        cluster.json("snapshot", "create", "binned@kept")
        self._binned = {"binned@kept": kept, "binned": scribble_detached(cluster, "binned", kept, "binned")}
        cluster.json("volume", "delete", "binned", "--snapshots", "--defer", "7d")

    def _create_iscsi_target(self) -> None:
        cluster, secret_file = self._cluster, self._cluster.home / "chap-secret"
        secret_file.write_text(f"{CHAP_SECRET}\n")
        cluster.json("volume", "create", "lun", "--size", "1MiB")
        chap = ("--chap", CHAP_USER, "--chap-secret-file", str(secret_file))
        cluster.json("volume", "attach", "lun", "--iscsi", "--initiator", INITIATOR, *chap)
        (target,) = (it for it in cluster.json("iscsi", "targets") if it["volume"] == "lun")
        self.iscsi = IscsiLogin(cluster.iscsi_port, target["target"], INITIATOR, CHAP_USER, CHAP_SECRET)
        self._lun = payload(cluster, "lun", MIB)
        self.iscsi.write(self._lun, cluster.home / "lun.raw")

    def _queries(self) -> list[tuple[str, ...]]:
        names = [*self.attached, *self.detached, "lun"]
        return [
            *(("snapshot" if "@" in name else "volume", "show", name) for name in names),
            *(("pool", "show", pool) for pool in self._pools),
            *(("qos", "show", volume) for volume in self.attached),
            ("snapshot", "group", "show", "group"),
            ("bin", "list"),
            ("iscsi", "targets"),
        ]

    def verify(self) -> None:
        """Checks all settings and contents, and changes none."""
        cluster = self._cluster
        require(self._reports, "the settings were not noted")
        for query, report in self._reports.items():
            require_preserved(f"`{' '.join(query)}`", cluster.json(*query), report)
        self.verify_contents()

    def verify_contents(self) -> None:
        cluster = self._cluster
        for name, contents in self.attached.items():
            require_served(cluster, name, contents)
        for name, contents in self.detached.items():
            require_exported(cluster, name, contents)
        self._verify_iscsi_target()

    def _verify_iscsi_target(self) -> None:
        scratch = self._cluster.home / "lun.raw"
        # A gateway that has just started refuses logins until it has loaded its targets.
        require_same_bytes("the iSCSI target", eventually(lambda: self.iscsi.read(scratch)), self._lun)
        try:
            replace(self.iscsi, secret="a-wrong-chap-secret").read(scratch)
        except AssertionError as error:
            require("Authentication failure" in str(error), f"the login failed for another reason: {error}")
        else:
            raise AssertionError("the iSCSI target accepted a wrong CHAP secret")

    def restore_from_bin(self) -> None:
        self._cluster.json("bin", "restore", "binned")
        for name, contents in self._binned.items():
            require_exported(self._cluster, name, contents)
        self.detached |= self._binned

    def overwrite(self) -> None:
        """Writes on top of the stored data, and checks that no snapshot or clone changes with it."""
        cluster = self._cluster
        for name, contents in self.attached.items():
            self.attached[name] = scribble(cluster, name, contents, f"{name} again")
        for name, contents in self.detached.items():
            if "@" not in name:
                self.detached[name] = scribble_detached(cluster, name, contents, f"{name} again")
        self.verify_contents()


def _without_volatile_keys(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _without_volatile_keys(item) for key, item in value.items() if key not in VOLATILE_KEYS}
    return [_without_volatile_keys(item) for item in value] if isinstance(value, list) else value
