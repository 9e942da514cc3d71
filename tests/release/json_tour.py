"""Runs each command once on a populated cluster, in a state that makes its `--json` output predictable."""

import json_tour_cluster as cluster
import json_tour_copies as copies
import json_tour_volumes as volumes
from json_keys import Recorder
from released_cluster import ReleasedCluster


def run(record: Recorder, stored: ReleasedCluster) -> None:
    """The order matters. The first parts end the stored jobs, schedules and mirrors, and the last stops the cluster."""
    copies.tiering(record)
    volumes.moves(record, stored)
    volumes.nvme(record)
    copies.encrypted_backups(record, stored)
    cluster.keys(record, stored)
    copies.protection(record)
    cluster.users(record, stored)
    cluster.notifications(record, stored)
    cluster.caches(record)
    cluster.monitoring(record)
    volumes.names(record)
    cluster.operations(record)
    copies.backups(record)
    copies.locks(record, stored)
    copies.schedules(record)
    copies.mirrors(record, stored.peer)
    cluster.reports(record)
    volumes.clients(record, stored.blocks.iscsi)
    volumes.volumes(record)
    volumes.jobs(record)
    volumes.deletion(record)
    volumes.tenant(record)
    cluster.administration(record)
    cluster.hosts(record)
    cluster.osds(record)
    cluster.stopped(record)
