"""The part of `json_tour` for volumes, their clients and their jobs."""

from api_client import openrc
from checks import eventually, require
from disks import SIZE_OPTION
from iscsi_client import IscsiLogin
from json_keys import Recorder
from nbd_client import NbdClient
from released_cluster import ReleasedCluster

SIZE = " ".join(SIZE_OPTION)


def moves(record: Recorder, stored: ReleasedCluster) -> None:
    """Leaves no job or wipe."""
    record("volume create", f"large-sectors {SIZE} --sector-size 4096")
    record("job list")
    record("volume show", "moving")
    record("volume show", "arriving")
    record.add("volume import", stored.imports.report)
    stored.imports.continue_working()
    assert stored.moves
    stored.moves.continue_working()
    record("pool create", "vault --replicas 2 --encrypt")
    record.cluster.wait_in_sync()
    record("volume encrypt", "large-sectors")
    record("volume rekey", "large-sectors")
    record("volume migrate", "large-sectors --pool vault --no-wait")
    eventually(lambda: require(not record.cluster.json("job", "list"), "a job is still running"))
    record("pool migrate", "vault --to default")

    def forget_wipes() -> None:
        for wipe in record.cluster.json("wipe", "list"):
            record.cluster.json("wipe", "forget", str(wipe["id"]))

    eventually(forget_wipes)


def nvme(record: Recorder) -> None:
    record("nvme subsystems")
    record("nvme reservations")
    host = "--host-nqn nqn.2026-01.test.release:tour"
    record("volume attach", f"large-sectors --nvme --shared {host} --dhchap-mutual --tls")
    record("volume detach", f"large-sectors {host}")


def names(record: Recorder) -> None:
    record("volume label", "saved owner=test")
    record("volume rename", "managed renamed")
    record("snapshot rename", "renamed@first initial")
    record.cluster.json("pool", "create", "brief", "--replicas", "1")
    record("pool rename", "brief briefer")
    record("pool delete", "briefer")


def clients(record: Recorder, iscsi: IscsiLogin) -> None:
    cluster = record.cluster
    with iscsi.session():
        eventually(lambda: require(record("iscsi sessions"), "no iSCSI session is listed"))
    with NbdClient(cluster.nbd_port, "replicated") as disk:
        disk.read(0, 4096)
        eventually(lambda: require(record("attach list", "replicated")[0]["clients"], "no NBD client is listed"))
        record("client list")
        record("gateway restart")


def volumes(record: Recorder) -> None:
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


def jobs(record: Recorder) -> None:
    # At this rate the job takes minutes, so it cannot finish before it is cancelled.
    record("volume create", "slow --size 256MiB --provision eager --rate 1MiB --no-wait")
    (job,) = (job["id"] for job in record.cluster.json("job", "list") if job.get("volume") == "slow")
    record("job pause", f"{job}")
    record("job list")
    record("job show", f"{job}")
    record("job rate", f"{job} 2MiB")
    record("job resume", f"{job}")
    record("job cancel", f"{job}")


def deletion(record: Recorder) -> None:
    record("bin restore", "binned")
    record("volume delete", "binned --snapshots --defer 1h")
    record("bin purge", "binned")
    record("volume delete", "slow --now")
    record("volume delete", "lazy --secure")
    (wipe,) = record("wipe list")
    record("wipe show", f"{wipe['id']}")
    record("wipe forget", f"{wipe['id']}")


def tenant(record: Recorder) -> None:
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
