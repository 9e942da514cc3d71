"""The part of `json_tour` for reports and the cluster's administration."""

import json

from api_data import PASSWORD, USER
from checks import eventually, require
from cluster import DAEMONS
from disks import connect
from json_keys import Recorder
from released_cluster import ReleasedCluster
from totp_data import USER as TOTP_USER
from writer import Writer


def keys(record: Recorder, stored: ReleasedCluster) -> None:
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


def users(record: Recorder, stored: ReleasedCluster) -> None:
    record.add("identity authorize", record.cluster.json("identity", "authorize", USER, stdin=f"{PASSWORD}\n"))
    record("identity administrators")
    record("identity deauthorize", USER)
    totp = stored.totp
    login = record.add("login", json.loads(totp.login(totp.recovery_codes.pop()).stdout))
    session = {"OS_AUTH_URL": login["auth_url"], "OS_AUTH_TYPE": "v3token", "OS_TOKEN": login["token"]}
    session["OS_PROJECT_ID"] = login["project_id"]
    record("totp status", **session)
    record("logout", **session)
    record("identity reset-totp", TOTP_USER)


def notifications(record: Recorder, stored: ReleasedCluster) -> None:
    record("notify add webhook", f"tour --url-file {stored.notify.url_file}")
    record("notify test", "tour")
    record("notify list")
    record("notify remove", "tour")


def caches(record: Recorder) -> None:
    record("what-if", "--lose-cache 4")
    cache = f"--cache {record.cluster.home}/tour-ssd --cache-size"
    for verb, arguments in (("add", f"3 {cache} 64MiB"), ("replace", f"3 {cache} 48MiB"), ("drain", "3")):
        record.cluster.wait_in_sync()
        record(f"osd cache {verb}", f"{arguments} --force")
    record.cluster.wait_in_sync()


def monitoring(record: Recorder) -> None:
    with connect(record.cluster, "replicated") as disk:
        contents = disk.read_all()
    with Writer(record.cluster.nbd_port, "replicated", contents):
        eventually(lambda: require(record("top")["volumes"], "`top` lists no volume"))
    for command in ("df", "metrics", "events", "health mutes", "config get", "image-cache list"):
        record(command)
    record("support-bundle", "bundle.tar.gz")


def operations(record: Recorder) -> None:
    record("config set", "osd_out_after 20m")
    record("config unset", "osd_out_after")
    record("health unmute", "OSD_DOWN osd.4")
    record("health mute", "OSD_DOWN --for 1h --reason tour")
    record("health unmute", "OSD_DOWN")
    record("health clear", "1")
    record.cluster.wait_in_sync()
    record("osd resync", "2 --pg pg.2.0")
    record.cluster.wait_in_sync()


def reports(record: Recorder) -> None:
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
    for volume in ("replicated", "erasure", "replicated-clone", "eager", "nearby"):
        record("volume show", volume)
        record("explain volume", volume)
    record("volume show", "ledger-coded")
    for pool in ("default", "coded", "near"):
        record("pool show", pool)
    record("snapshot show", "replicated@first")
    record("snapshot group show", "group")
    record("snapshot diff", "replicated@first replicated@second")
    record("volume diff", "replicated@second")
    record("explain pg", "pg.1.0")
    record("explain osd", "1")
    record("what-if", "--add-osd host=new,size=2GiB")


def administration(record: Recorder) -> None:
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


def hosts(record: Recorder) -> None:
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


def osds(record: Recorder) -> None:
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
        require(any(problem["symptoms"] for problem in json.loads(output)["problems"]), f"no symptoms: {output}")
        return output

    record.add("health", json.loads(eventually(unhealthy)))
    record("osd start", "4")


def stopped(record: Recorder) -> None:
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
