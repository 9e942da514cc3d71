"""A temporary cluster of `ashlar up` whose binary can be replaced."""

import secrets
import shutil
import tomllib
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

from checks import require
from host import Host, temporary_host

METADATA_NODES = ("mds.1", "mds.2", "mds.3")
# With four OSDs, a 2+2 pool accepts writes while one OSD is down.
OSDS = ("osd.1", "osd.2", "osd.3", "osd.4")
DAEMONS = (*METADATA_NODES, *OSDS, "gateway", "api")


class Cluster(Host):
    def __init__(self, home: Path, free_ports: range) -> None:
        super().__init__(home, nbd_port=free_ports[3])
        self.mds_addresses = [f"127.0.0.1:{port}" for port in free_ports[:3]]
        self.iscsi_port, self.api_port, self.spare_port, self.mirror_port = free_ports[4:8]
        self._osd_port_first, self.source_port = free_ports[8], free_ports[-1]

    def create(self, metadata_nodes: int = len(METADATA_NODES), osds: int = len(OSDS), osd_size: str = "2GiB") -> Any:
        """Creates and starts the cluster. `up` has no options for ports or metadata nodes, but reads cluster.toml."""
        (self.directory / "gateway").mkdir(parents=True)
        del self.mds_addresses[metadata_nodes:]
        nodes = (f'[[mds]]\nid = {n}\naddress = "{address}"\n' for n, address in enumerate(self.mds_addresses, 1))
        (self.directory / "cluster.toml").write_text(
            f'version = 1\ncluster = "{secrets.token_hex(16)}"\nosd_port_first = {self._osd_port_first}\n'
            f'[gateway]\nname = "gateway.1"\nnbd = "127.0.0.1:{self.nbd_port}"\n'
            f'nbd_socket = "{self.directory}/gateway/nbd.sock"\niscsi = "127.0.0.1:{self.iscsi_port}"\n'
            f'[api]\naddress = "127.0.0.1:{self.api_port}"\n{"".join(nodes)}'
        )
        return self.up("--osds", str(osds), "--osd-size", osd_size)

    def up(self, *options: str) -> Any:
        """Starts every daemon that is not running, with the installed binary."""
        report = self.json("up", *options)
        self.wait_in_sync()
        return report

    def down(self) -> Any:
        return self.json("down", "--timeout", "60")

    def disk_options(self, osd: str) -> list[str]:
        """Returns the arguments with which `osd fsck` and `osd inspect` find an OSD's disk and its cache."""
        config = tomllib.loads((self.directory / osd / "config.toml").read_text())
        return [config["disk"], *(("--cache", config["cache"]) if "cache" in config else ())]

    def check_disks(self) -> None:
        """The cluster must be stopped."""
        for osd in OSDS:
            self.json("osd", "fsck", *self.disk_options(osd))

    def superblock_versions(self) -> list[int]:
        """The cluster must be stopped."""
        slots = (slot for osd in OSDS for slot in self.json("osd", "inspect", *self.disk_options(osd))["items"])
        versions = [int(dict(slot["fields"])["version"]) for slot in slots if "(current)" in slot["title"]]
        require(len(versions) == len(OSDS), f"not every disk has one current superblock: {versions}")
        return versions

    def discard_metadata(self) -> None:
        """Leaves a single, empty metadata node, which is what `mds restore` starts from (docs/guide/recover.md)."""
        for node in METADATA_NODES:
            shutil.rmtree(self.directory / node / "data")
        for path, table in (("cluster.toml", "mds"), ("mds.1/config.toml", "peers")):
            file = self.directory / path
            removed = tuple(f"[[{table}]]\nid = {node}\n" for node in (2, 3))
            file.write_text(
                "\n\n".join(part for part in file.read_text().split("\n\n") if not part.startswith(removed))
            )


def temporary_cluster(binary: Path) -> AbstractContextManager[Cluster]:
    """Yields a cluster that is not created yet."""
    return temporary_host(Cluster, binary)


@contextmanager
def small_cluster(binary: Path) -> Iterator[Cluster]:
    """Yields a running cluster with one daemon of each kind."""
    with temporary_cluster(binary) as cluster:
        cluster.create(metadata_nodes=1, osds=1)
        yield cluster
