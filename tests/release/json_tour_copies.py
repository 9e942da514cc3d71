"""The part of `json_tour` for backups, schedules, locks and mirrors."""

from backup_data import SCHEDULES
from cluster import Cluster
from json_keys import Recorder
from released_cluster import ReleasedCluster


def tiering(record: Recorder) -> None:
    record("schedule list")
    record("schedule show", "tiering")
    record("schedule set", "tiering --max-moves 3")
    record("schedule delete", "tiering")


def encrypted_backups(record: Recorder, stored: ReleasedCluster) -> None:
    backups = stored.encrypted_backups
    record("backup passphrase check", " ".join(backups.options))
    repository = f"--repository {record.cluster.home}/tour-repository --passphrase-file {backups.passphrase_file}"
    (record.cluster.home / "tour-repository").mkdir()
    record("backup init", f"--encrypt {repository}")
    record("backup create", f"secret {repository}")
    changed = record.cluster.secret_file("tour-passphrase", "the passphrase of the tour")
    record("backup passphrase change", f"--new-passphrase-file {changed} {repository}")


def protection(record: Recorder) -> None:
    record("schedule run", "snapshots --wait")
    record("mirror pause", "outgoing")
    record("mirror resume", "outgoing")
    record("protection")
    record("protection accept", "--all")


def backups(record: Recorder) -> None:
    repository = f"--repository {record.cluster.home}/repository"
    backup = record("backup create", f"saved --full {repository}")["id"]
    record("backup list", repository)
    record("backup show", f"{backup} {repository}")
    record("backup restore", f"{backup} from-backup {repository}")
    record("backup restore", f"{backup} instant --instant {repository}")
    record("backup delete", f"{backup} {repository}")
    record("backup prune", repository)


def locks(record: Recorder, stored: ReleasedCluster) -> None:
    record("snapshot lock", "audited@governance --for 60d")
    record("snapshot show", "audited@governance")
    record("snapshot list", "audited")
    record("snapshot unlock", "audited@governance")
    repository = " ".join(stored.locked_backups.options)
    record("backup policy", repository)
    backup = record("backup create", f"retained {repository}")["id"]
    record("backup lock", f"{backup} --for 60d {repository}")
    record("backup list", repository)
    record("backup show", f"{backup} {repository}")
    record("backup unlock", f"{backup} {repository}")


def schedules(record: Recorder) -> None:
    record("schedule list")
    for name in SCHEDULES:
        for verb in ("show", "pause", "resume"):
            record(f"schedule {verb}", name)
        record("schedule set", f"{name} --keep-daily 7")
        record("schedule delete", name)
    record("schedule create", "yearly --group pair --volumes saved,scheduled --cron @yearly --keep-last 1")
    record("schedule delete", "yearly --snapshots")


def mirrors(record: Recorder, peer: Cluster) -> None:
    record("mirror peer set", "peer --bandwidth 50MiB")
    record("mirror peer token", "unused")
    record("mirror peer list")
    record("mirror peer remove", "unused")
    record("mirror peer add", f"peer {peer.json('mirror', 'peer', 'token', 'peer', '--replace')['token']} --replace")
    record("mirror enable", "from-backup --peer peer --rpo 1d --wait")
    record("mirror add", "from-backup instant")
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
