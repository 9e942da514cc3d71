"""Runs the commands for hosts and sites, like `json_tour`, on a stretched `JoinedCluster`."""

from checks import eventually
from joined_cluster import JoinedCluster
from json_keys import HostRecorder


def run(cluster: JoinedCluster) -> set[str]:
    """Returns the keys. The order matters: the later parts take the cluster apart."""
    first, second = HostRecorder(cluster.first), HostRecorder(cluster.second)
    for command, report in cluster.reports:
        first.add(command, report)
    for part in (_reports, _sites, _authority, _hosts):
        part(first, cluster)
    _take_over(first, second, cluster)
    return first.items | second.items


def _reports(record: HostRecorder, cluster: JoinedCluster) -> None:
    for command in ("site status", "status", "host list", "mds list", "pool list"):
        record(command)
    record("pool show", "default")
    record("what-if", "--lose east")
    record("what-if", "--lose-disk 1")


def _sites(record: HostRecorder, cluster: JoinedCluster) -> None:
    record("site place", "tiebreaker north")
    record("site prefer", "east")
    cluster.first.json("pool", "create", "spare", "--replicas", "2")
    record("pool stretch", "spare --copies 1")
    record("pool unstretch", "spare")
    cluster.first.json("pool", "delete", "spare")


def _authority(record: HostRecorder, cluster: JoinedCluster) -> None:
    record("ca replace", "--clients-ready --no-wait")
    record("ca resume")
    record("ca status")


def _hosts(record: HostRecorder, cluster: JoinedCluster) -> None:
    record("gateway disconnect", f"unused --config {cluster.first.config('gateway')}")
    spare = cluster.new_host(cluster.first.binary)
    spare.enrol("join", record("host add", "pve1 --roles hypervisor --pool default")["token"])
    record("host list")
    record("host rename", "pve1 pve2")
    record("host replace", "pve2")
    record("host remove", "pve2")


def _take_over(first: HostRecorder, second: HostRecorder, cluster: JoinedCluster) -> None:
    (osd,) = cluster.second.osds()
    cluster.second.stop(osd)
    cluster.second.config(osd).unlink()
    eventually(lambda: second("osd adopt", f"--disk {cluster.second.home}/disk --cache {cluster.second.home}/ssd"))
    for host in reversed(cluster.hosts):
        host.stop_all()
    second("site prepare-takeover", f"{cluster.second.home}/takeover --mds {cluster.first.mds_address}")
    first("site takeover", "--accept-data-loss")
    first("host readdress", "127.0.0.1 127.0.0.2")
