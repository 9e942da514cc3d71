"""Runs the commands that 0.2.0 added, like `json_tour`. It leaves no mirror or schedule."""

from backup_data import SCHEDULES
from checks import eventually, require
from cluster import Cluster
from disks import connect
from json_keys import Recorder
from writer import Writer


def run(record: Recorder, peer: Cluster) -> None:
    _reports(record)
    _names(record)
    _operations(record)
    _backups(record)
    _schedules(record)
    _mirrors(record, peer)


def _reports(record: Recorder) -> None:
    with connect(record.cluster, "replicated") as disk:
        contents = disk.read_all()
    with Writer(record.cluster.nbd_port, "replicated", contents):
        eventually(lambda: require(record("top")["volumes"], "`top` lists no volume"))
    for command in ("df", "metrics", "events", "health mutes", "config get", "image-cache list"):
        record(command)
    record("support-bundle", "bundle.tar.gz")


def _names(record: Recorder) -> None:
    record("volume label", "saved owner=test")
    record("volume rename", "managed renamed")
    record("snapshot rename", "renamed@first initial")
    record.cluster.json("pool", "create", "brief", "--replicas", "1")
    record("pool rename", "brief briefer")
    record("pool delete", "briefer")


def _operations(record: Recorder) -> None:
    record("config set", "osd_out_after 20m")
    record("config unset", "osd_out_after")
    record("health unmute", "OSD_DOWN osd.4")
    record("health mute", "OSD_DOWN --for 1h --reason tour")
    record("health unmute", "OSD_DOWN")
    record("health clear", "1")
    record.cluster.wait_in_sync()
    record("osd resync", "2 --pg pg.2.0")
    record.cluster.wait_in_sync()


def _backups(record: Recorder) -> None:
    repository = f"--repository {record.cluster.home}/repository"
    backup = record("backup create", f"saved --full {repository}")["id"]
    record("backup list", repository)
    record("backup show", f"{backup} {repository}")
    record("backup restore", f"{backup} from-backup {repository}")
    record("backup delete", f"{backup} {repository}")
    record("backup prune", repository)


def _schedules(record: Recorder) -> None:
    record("schedule list")
    for name in SCHEDULES:
        for verb in ("show", "pause", "resume"):
            record(f"schedule {verb}", name)
        record("schedule set", f"{name} --keep-daily 7")
        record("schedule delete", name)
    record("schedule create", "yearly --group pair --volumes saved,scheduled --cron @yearly --keep-last 1")
    record("schedule delete", "yearly --snapshots")


def _mirrors(record: Recorder, peer: Cluster) -> None:
    record("mirror peer set", "peer --bandwidth 50MiB")
    record("mirror peer token", "unused")
    record("mirror peer list")
    record("mirror peer remove", "unused")
    record("mirror peer add", f"peer {peer.json('mirror', 'peer', 'token', 'peer', '--replace')['token']} --replace")
    record("mirror enable", "from-backup --peer peer --rpo 1d --wait")
    record("mirror set", "outgoing --keep 2")
    record("mirror sync", "outgoing")
    record("mirror verify", "outgoing")
    record("mirror status")
    for name in ("outgoing", "incoming"):
        record("mirror status", name)
    record("mirror test-failover", "incoming")
    record("mirror test-failover", "incoming --clean-up")
    record("mirror switchover", "outgoing")
    record("mirror failback", "outgoing")
    record("mirror failover", "incoming --force")
    record("mirror demote", "incoming")
    record("mirror resync", "incoming")
    record("mirror disable", "outgoing from-backup --delete-replica")
    record("mirror disable", "incoming --force")
