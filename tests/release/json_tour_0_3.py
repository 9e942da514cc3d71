"""Runs the commands that 0.3.0 added for a cluster of `ashlar up`, like `json_tour`.

It leaves no job, wipe or tiering schedule, because the tours of the earlier releases follow.
"""

from api_data import PASSWORD, USER
from checks import eventually, require
from json_keys import Recorder
from json_tour import SIZE
from released_cluster import ReleasedCluster


def run(record: Recorder, stored: ReleasedCluster) -> None:
    _reports(record)
    _moves(record, stored)
    _nvme(record)
    _backups(record, stored)
    _keys(record, stored)
    _protection(record)
    _administrators(record)
    _caches(record)


def _reports(record: Recorder) -> None:
    record("volume create", f"large-sectors {SIZE} --sector-size 4096")
    record("volume show", "ledger-coded")
    record("what-if", "--lose-cache 4")
    record("schedule list")
    record("schedule show", "tiering")
    record("schedule set", "tiering --max-moves 3")
    record("schedule delete", "tiering")


def _moves(record: Recorder, stored: ReleasedCluster) -> None:
    record("job list")
    record("volume show", "moving")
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


def _nvme(record: Recorder) -> None:
    record("nvme subsystems")
    record("nvme reservations")
    host = "--host-nqn nqn.2026-01.test.release:tour"
    record("volume attach", f"large-sectors --nvme --shared {host} --dhchap-mutual --tls")
    record("volume detach", f"large-sectors {host}")


def _backups(record: Recorder, stored: ReleasedCluster) -> None:
    backups = stored.encrypted_backups
    record("backup passphrase check", " ".join(backups.options))
    repository = f"--repository {record.cluster.home}/tour-repository --passphrase-file {backups.passphrase_file}"
    (record.cluster.home / "tour-repository").mkdir()
    record("backup init", f"--encrypt {repository}")
    record("backup create", f"secret {repository}")
    changed = record.cluster.secret_file("tour-passphrase", "the passphrase of the tour")
    record("backup passphrase change", f"--new-passphrase-file {changed} {repository}")


def _keys(record: Recorder, stored: ReleasedCluster) -> None:
    encryption = stored.encryption
    passphrase = " ".join(encryption.passphrase)
    record("mds verify-backup", f"{encryption.metadata_backup} {passphrase}")
    record("key check", f"{encryption.key_file} --metadata {encryption.metadata_backup} {passphrase}")
    record("key erasures")
    record("key status")
    record("mds backup", f"tour.bak {passphrase}")
    record("key check", encryption.key_file)
    record("key destroy", "1")
    record("key rotate")


def _protection(record: Recorder) -> None:
    record("schedule run", "snapshots --wait")
    record("mirror pause", "outgoing")
    record("mirror resume", "outgoing")
    record("protection")
    record("protection accept", "--all")


def _administrators(record: Recorder) -> None:
    record.add("identity authorize", record.cluster.json("identity", "authorize", USER, stdin=f"{PASSWORD}\n"))
    record("identity administrators")
    record("identity deauthorize", USER)


def _caches(record: Recorder) -> None:
    cache = f"--cache {record.cluster.home}/tour-ssd --cache-size"
    for verb, arguments in (("add", f"3 {cache} 64MiB"), ("replace", f"3 {cache} 48MiB"), ("drain", "3")):
        record.cluster.wait_in_sync()
        record(f"osd cache {verb}", f"{arguments} --force")
    record.cluster.wait_in_sync()
