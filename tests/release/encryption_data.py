"""Encrypted volumes, the key file with the master key, and an encrypted metadata backup."""

import shutil
from typing import Any

from block_data import EC_POOL
from checks import eventually, require, require_preserved
from cluster import Cluster
from disks import SIZE, SIZE_OPTION, require_exported, require_served, scribble, scribble_detached

METADATA_PASSPHRASE = "the metadata's passphrase"
STORED_KEYS = ("version", "state", "created_at", "name", "store")


class EncryptionData:
    """The constructor stores the data with the installed binary, and rotates the master key once."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        cluster.json("volume", "create", "ledger", *SIZE_OPTION, "--encrypt")
        cluster.json("volume", "attach", "ledger")
        first = scribble(cluster, "ledger", bytes(SIZE), "ledger@first")
        cluster.json("snapshot", "create", "ledger@first")
        self._attached = scribble(cluster, "ledger", first, "ledger")
        # The clone has a key of its own, and reads its parent's data with the parent's key.
        cluster.json("volume", "clone", "ledger@first", "ledger-clone")
        coded = ("--pool", EC_POOL, "--sector-size", "4096")
        cluster.json("volume", "create", "ledger-coded", *SIZE_OPTION, "--encrypt", *coded)
        self._detached = {
            "ledger@first": first,
            "ledger-clone": scribble_detached(cluster, "ledger-clone", first, "ledger-clone"),
            "ledger-coded": scribble_detached(cluster, "ledger-coded", bytes(SIZE), "ledger-coded"),
        }
        cluster.json("volume", "create", "erased", "--size", "1MiB", "--encrypt")
        cluster.json("volume", "delete", "erased", "--now")
        eventually(lambda: require_preserved("the erasure", self._erasure(), {"state": "pending"}))
        cluster.json("key", "rotate")
        self.key_file = self._copy_key_file("master-keys")
        self.metadata_backup = str(cluster.home / "encrypted-metadata.bak")
        self.passphrase = ("--passphrase-file", cluster.secret_file("metadata-passphrase", METADATA_PASSPHRASE))
        cluster.json("mds", "backup", self.metadata_backup, *self.passphrase)
        self._check = self._check_offline()
        self._versions, self._pending = self._shown_versions(), self._erasure()

    def _copy_key_file(self, name: str) -> str:
        return str(shutil.copy(self._cluster.directory / "credentials" / "master-keys", self._cluster.home / name))

    def _erasure(self) -> Any:
        erasures = [it for it in self._cluster.json("key", "erasures") if it["volume"] == "erased"]
        require(len(erasures) == 1, f"the deleted volume has the erasures {erasures}")
        return erasures[0]

    def _shown_versions(self) -> list[dict[str, Any]]:
        return [{key: it[key] for key in STORED_KEYS} for it in self._cluster.json("key", "status")["versions"]]

    def _check_offline(self) -> Any:
        """Opens the release's copy of the key file and its metadata backup, as an operator does after a disaster."""
        self._cluster.json("mds", "verify-backup", self.metadata_backup, *self.passphrase)
        report = self._cluster.json("key", "check", self.key_file, "--metadata", self.metadata_backup, *self.passphrase)
        require(report["opened"] >= len(self._volumes()), f"the key file opens too few keys: {report}")
        return report

    def _volumes(self) -> list[str]:
        return ["ledger", *(name for name in self._detached if "@" not in name)]

    def _verify_volumes(self) -> None:
        cluster = self._cluster
        for volume in self._volumes():
            require_preserved(volume, cluster.json("volume", "show", volume), {"encrypted": True})
        require_preserved("ledger-coded", cluster.json("volume", "show", "ledger-coded"), {"sector_size": 4096})
        require_served(cluster, "ledger", self._attached)
        for name, contents in self._detached.items():
            require_exported(cluster, name, contents)

    def verify(self) -> None:
        require_preserved("`key status`", self._shown_versions(), self._versions)
        require_preserved("`key erasures`", self._erasure(), self._pending)
        require_preserved("`key check`", self._check_offline(), self._check)
        self._verify_volumes()

    def continue_working(self) -> None:
        """Replaces a volume's key and the master key, and destroys the release's versions of the latter."""
        cluster = self._cluster
        self._attached = scribble(cluster, "ledger", self._attached, "ledger again")
        cluster.json("volume", "rekey", "ledger-coded")
        cluster.json("key", "rotate")
        cluster.json("mds", "backup", str(cluster.home / "rotated-metadata.bak"))
        cluster.json("key", "check", self._copy_key_file("rotated-master-keys"))
        cluster.json("key", "destroy", str(max(it["version"] for it in self._versions)))
        require_preserved("the erasure", self._erasure(), {"state": "complete"})
        self._verify_volumes()
