"""How each capture is made. tests/stored/capture runs this with the name of one."""

import os
import sys
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import archive
import binaries
import clock
from block_data import EC_POOL
from checks import BLOCK, require
from cluster import Cluster, temporary_cluster
from disks import SIZE, SIZE_OPTION, connect, payload, scribble
from nbd_client import MIB
from released_cluster import ReleasedCluster
from released_hosts import ReleasedHosts

# Certificates and locks from this day have long expired, so a test that depends on the date fails at once.
START = datetime(2025, 1, 15, 12, tzinfo=UTC)
# In every release, a metadata node takes a snapshot after this many entries.
SNAPSHOT_ENTRIES = 1000
# Each write takes at least one block of a log that has 1,024.
CHECKPOINT_WRITES = 520


def use_release(version: str) -> Path:
    os.environ.update(ASHLAR_RELEASE=version, ASHLAR_RELEASED=f"/run/binaries/{version}")
    return binaries.released()


def filled(version: str, stack: ExitStack) -> ReleasedCluster:
    cluster = stack.enter_context(temporary_cluster(use_release(version)))
    cluster.create()
    stored = ReleasedCluster(cluster, stack)
    force_checkpoints(cluster)
    return stored


def force_checkpoints(cluster: Cluster) -> None:
    """A disk has no index pages, and so nothing to convert, until half of its log has been filled."""
    cluster.json("volume", "create", "churn", *SIZE_OPTION, "--pool", EC_POOL)
    cluster.json("volume", "attach", "churn")
    with connect(cluster, "churn") as disk:
        for number in range(CHECKPOINT_WRITES):
            disk.write(number % (SIZE // MIB) * MIB, payload(cluster, "churn", 4 * BLOCK))
    cluster.json("volume", "detach", "churn")


def stopped(version: str, stack: ExitStack) -> ReleasedCluster:
    """A cluster of `ashlar up` with a metadata backup, after `ashlar down`."""
    stored = filled(version, stack)
    if stored.mirrors and not binaries.release_has("0.4.0"):
        stored.mirrors.outgoing.log_refused_revert()
    stored.cluster.json("mds", "backup", "metadata.bak")
    for cluster in stored.clusters:
        cluster.down()
    return stored


def killed(version: str, stack: ExitStack) -> ReleasedHosts:
    """Hosts of `init` and `join`, whose daemons were killed after writes."""
    use_release(version)
    stored = ReleasedHosts(stack)
    stored.kill_after_writes()
    return stored


def raised(version: str, stack: ExitStack) -> ReleasedCluster:
    """A cluster whose metadata snapshot is from 0.1.0, and whose log has each raise up to 0.4.0's. It was killed."""
    require(version == "0.4.0", f"there is no scenario for raises up to {version}")
    stored = filled("0.1.0", stack)
    cluster, blocks = stored.cluster, stored.blocks
    quotas = f"/v3/os-quota-sets/{stored.api.project}"
    # The margin covers the index of a new cluster's snapshot.
    while applied_index(cluster) < SNAPSHOT_ENTRIES + 20:
        for volumes in range(67, 16, -1):
            stored.api.admin.call("PUT", quotas, {"quota_set": {"volumes": volumes}})
    blocks.create_family("of-0.1.0", "default")
    for successor, pool in (("0.2.0", EC_POOL), ("0.3.0", "default"), ("0.4.0", EC_POOL)):
        binary = use_release(successor)
        for site in stored.clusters:
            site.down()
            site.install(binary)
            site.up()
            site.finish_upgrade()
        blocks.create_family(f"of-{successor}", pool)
        if successor == "0.3.0":
            stored.add_mirrors(stack).outgoing.log_refused_revert()
    stored.verify()
    blocks.note_settings()
    require(applied_index(cluster) < 2 * SNAPSHOT_ENTRIES, "a later snapshot has replaced that of 0.1.0")
    for name, contents in blocks.attached.items():
        blocks.attached[name] = scribble(cluster, name, contents, f"{name} before the kill")
    for site in stored.clusters:
        site.kill_all()
    return stored


def applied_index(cluster: Cluster) -> int:
    backup = cluster.home / "probe.bak"
    revision = cluster.json("mds", "backup", str(backup))["revision"]
    backup.unlink()
    return int(revision)


def main(name: str) -> None:
    version, _, scenario = name.partition("-")
    os.environ["ASHLAR_CAPTURING"] = "1"
    clock.set_to(START.timestamp())
    with ExitStack() as stack:
        archive.save(name, {"stopped": stopped, "killed": killed, "raised": raised}[scenario](version, stack))


if __name__ == "__main__":
    main(sys.argv[1])
