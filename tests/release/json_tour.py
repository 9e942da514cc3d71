"""Runs each command once on a populated cluster, in a state that makes its `--json` output predictable."""

import json

import binaries
from api_client import openrc
from checks import eventually, require
from cluster import DAEMONS
from disks import SIZE_OPTION
from iscsi_client import IscsiLogin
from json_keys import Recorder
from nbd_client import NbdClient

SIZE = " ".join(SIZE_OPTION)


def run(record: Recorder, iscsi: IscsiLogin) -> None:
    """The order matters: the later parts move data and stop the cluster."""
    _reports(record)
    _clients(record, iscsi)
    for part in (_volumes, _jobs, _deletion, _tenant, _administration, _hosts, _osds, _stopped):
        part(record)


def _reports(record: Recorder) -> None:
    cluster = record.cluster
    record("scrub", "--deep --wait")
    eventually(lambda: require(all(osd["space"] for osd in cluster.json("osd", "list")), "an OSD reports no usage"))
    eventually(
        lambda: require(all(osd["stages"] for osd in cluster.json("perf")["osds"]), "an OSD reports no latencies")
    )
    for command in ("status", "balance", "balance status", "upgrade status", "data-path status", "iscsi targets"):
        record(command)
    for noun in ("osd", "mds", "gateway", "pool", "volume", "snapshot", "snapshot group", "bin", "audit"):
        record(f"{noun} list")
    for command in ("volume tree", "qos show", "backup verify", "perf"):
        record(command)
    for volume in ("replicated", "erasure", "replicated-clone", "eager"):
        record("volume show", volume)
        record("explain volume", volume)
    for pool in ("default", "coded"):
        record("pool show", pool)
    record("snapshot show", "replicated@first")
    record("snapshot group show", "group")
    record("snapshot diff", "replicated@first replicated@second")
    record("volume diff", "replicated@second")
    record("explain pg", "pg.1.0")
    record("explain osd", "1")
    record("what-if", "--add-osd host=new,size=2GiB")


def _clients(record: Recorder, iscsi: IscsiLogin) -> None:
    cluster = record.cluster
    with iscsi.session():
        eventually(lambda: require(record("iscsi sessions"), "no iSCSI session is listed"))
    with NbdClient(cluster.nbd_port, "replicated") as disk:
        disk.read(0, 4096)
        eventually(lambda: require(record("attach list", "replicated")[0]["clients"], "no NBD client is listed"))
        record("gateway restart")


def _volumes(record: Recorder) -> None:
    record("pool create", "spare --replicas 2")
    record("pool set", "spare --bin-retention 1h")
    record.cluster.wait_in_sync()
    record("volume create", f"tour {SIZE}")
    record("volume extend", "tour --size 10MiB")
    record("volume set", "tour --disk-mode independent-persistent")
    record("volume set", "tour --disk-mode dependent")
    for protocol in ("--iscsi --chap user --chap-mutual target", "--vhost-user"):
        record("volume attach", f"tour {protocol}")
        record("volume detach", "tour")
    record("volume attach", "tour")
    record("volume access", "tour --allow 127.0.0.1")
    record("qos set", "tour total_iops_sec=1000")
    record("qos set", "tour total_iops_sec=500 --attachment")
    record("qos clear", "tour")
    record("volume detach", "tour")
    record("snapshot create", "tour@one")
    record("snapshot revert", "tour@one")
    record("volume clone", "tour@one tour-clone")
    record("volume clone", "tour@one --count 2 --name-template tour-%d")
    record("snapshot group create", "pair --volumes tour-1,tour-2")
    record("snapshot group delete", "pair")
    record("volume export", "replicated@first image.qcow2")
    record("volume import", "image.qcow2 imported")
    record("volume flatten", "tour-clone")
    record("volume migrate", "imported --pool spare")
    record("snapshot delete", "replicated@second")


def _jobs(record: Recorder) -> None:
    # At this rate the job takes minutes, so it cannot finish before it is cancelled.
    record("volume create", "slow --size 256MiB --provision eager --rate 1MiB --no-wait")
    (job,) = (job["id"] for job in record.cluster.json("job", "list") if job.get("volume") == "slow")
    record("job pause", f"{job}")
    record("job list")
    record("job show", f"{job}")
    record("job rate", f"{job} 2MiB")
    record("job resume", f"{job}")
    record("job cancel", f"{job}")


def _deletion(record: Recorder) -> None:
    record("bin restore", "binned")
    record("volume delete", "binned --snapshots --defer 1h")
    record("bin purge", "binned")
    record("volume delete", "slow --now")
    record("volume delete", "lazy --secure")
    (wipe,) = record("wipe list")
    record("wipe show", f"{wipe['id']}")
    record("wipe forget", f"{wipe['id']}")


def _tenant(record: Recorder) -> None:
    variables = openrc(record.cluster)
    for command, arguments in (
        ("volume create", "tenant --size 1GiB"),
        ("volume extend", "tenant --size 2GiB"),
        ("volume attach", "tenant"),
        ("volume detach", "tenant"),
        ("snapshot create", "tenant@one"),
        ("snapshot list", ""),
        ("snapshot show", "tenant@one"),
        ("snapshot revert", "tenant@one"),
        ("volume clone", "tenant@one tenant-clone"),
        ("volume list", ""),
        ("volume show", "tenant"),
        ("snapshot delete", "tenant@one"),
        ("volume delete", "tenant-clone"),
    ):
        record(f"{command} --api", arguments, **variables)


def _administration(record: Recorder) -> None:
    cluster = record.cluster
    record("audit export", "audit.jsonl")
    record("audit verify", "audit.jsonl")
    record("data-path rotate-key")
    record("data-path tls", "on")
    record("identity restore-admin")
    eventually(lambda: record("upgrade finish"))
    eventually(lambda: record("mds transfer-leader", "2"))
    record("mds add", f"4 127.0.0.1:{cluster.spare_port} --data-dir {cluster.home}/mds.4")
    eventually(lambda: record("mds remove", "4"))


def _hosts(record: Recorder) -> None:
    cluster = record.cluster
    record("init", f"--address 127.0.0.1:{cluster.spare_port} --name first --dir {cluster.home}/first")
    token = record("host add", "joined --roles osd,gateway")["token"]
    record("join", f"{token} --dir {cluster.home}/joined --storage-address 127.0.0.1")
    record("host refresh", f"--cluster {cluster.home}/joined")
    record("host list")
    osd = record("osd create", f"--disk {cluster.home}/spare-disk --size 128MiB --weight 0")["osd"]
    record("host assign", f"joined {osd}")
    record("osd drain", f"{osd}")
    record("osd remove", f"{osd}")
    record("host revoke", "joined")


def _osds(record: Recorder) -> None:
    record("balance pause")
    record("osd place", "1 --class ssd")
    record("osd reweight", "1 90")
    record("osd out", "1")
    record("osd in", "1")
    record("balance resume")
    record("osd kill", "4")

    def unhealthy() -> str:
        output = record.cluster.run("health", "--json").stdout
        require("osd.4" in output, f"`health` does not report the OSD that is down: {output}")
        if binaries.release_has("0.2.0"):
            require(any(problem["symptoms"] for problem in json.loads(output)["problems"]), f"no symptoms: {output}")
        return output

    record.add("health", json.loads(eventually(unhealthy)))
    record("osd start", "4")


def _stopped(record: Recorder) -> None:
    cluster = record.cluster
    record("mds backup", "metadata.bak")
    record.add("down", cluster.down())
    disk = cluster.directory / "osd.2" / "disk"
    record("osd fsck", f"{disk}")
    record("osd inspect", f"{disk}")
    record("osd survey", f"{disk} osd.survey")
    for daemon in DAEMONS:
        record(daemon.split(".")[0], f"--config {cluster.directory}/{daemon}/config.toml --print-config")
    cluster.discard_metadata()
    record("mds restore", "metadata.bak --accept-data-loss")
    record("chaos sim", "--seeds 1")
