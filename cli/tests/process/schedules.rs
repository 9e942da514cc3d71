//! Schedules with real daemons. The tests wait for runs, and never count them.

use crate::full_host::Small;
use crate::support::Cluster;
use crate::support::advice;
use crate::support::nbd::{CMD_TRIM, Nbd};
use crate::support::rest::Project;
use crate::support::sites::{SMALL, Sites};
use crate::support::tools::{run_ok, wait_until};
use serde_json::{Value, json};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(180);

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

pub fn ask(cluster: &Cluster, line: &str) -> Value {
    cluster.json(&words(line))
}

pub fn wait_for(cluster: &Cluster, schedule: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let mut shown = Value::Null;
    wait_until(&format!("schedule {schedule}"), TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(200));
        let ran = cluster.run(&["schedule", "show", schedule, "--json"]);
        shown = serde_json::from_str(&ran.stdout).map_err(|_| ran.stderr)?;
        if holds(&shown) { Ok(()) } else { Err(shown.to_string()) }
    });
    shown
}

/// Waits for a run that starts after this call, and has no failure.
pub fn next_run(cluster: &Cluster, schedule: &str) -> Value {
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    wait_for(cluster, schedule, |s| s["last_run"]["started_at"].as_u64() > Some(now) && s["last_run"]["failed"] == 0)
}

fn with_disk<T>(cluster: &Cluster, disk: &str, work: impl FnOnce(&mut Nbd) -> T) -> T {
    let mut nbd = Nbd::connect(&cluster.attach(&[disk]).address, disk).expect("the gateway answers");
    let result = work(&mut nbd);
    nbd.disconnect();
    cluster.ok(&["volume", "detach", disk]);
    result
}

pub fn write(cluster: &Cluster, volume: &str, byte: u8) {
    with_disk(cluster, volume, |nbd| nbd.write(0, &[byte; 4096])).expect("a reply").expect("written");
}

pub fn read(cluster: &Cluster, disk: &str) -> u8 {
    with_disk(cluster, disk, |nbd| nbd.read(0, 4096)).expect("a reply").expect("read")[0]
}

/// The schedule's snapshots of a volume, oldest first.
fn snapshots(shown: &Value, volume: &str) -> Vec<String> {
    let own = shown["snapshots"].as_array().expect("a list").iter().filter(|snapshot| snapshot["volume"] == volume);
    own.map(|snapshot| format!("{volume}@{}", snapshot["name"].as_str().expect("a name"))).collect()
}

fn read_newest(cluster: &Cluster, schedule: &str, volume: &str) -> u8 {
    read(cluster, snapshots(&next_run(cluster, schedule), volume).last().expect("a snapshot"))
}

#[test]
fn snapshots_and_backups_follow_changes_across_a_crash() {
    let cluster = &Cluster::up(SMALL);
    ask(cluster, "volume create db --size 8MiB");
    ask(cluster, "volume create idle --size 8MiB --provision lazy");
    ask(cluster, "snapshot create db@mine");
    write(cluster, "db", 1);
    ask(cluster, "schedule create often --pool default --every 1s --keep-last 2");
    let first = next_run(cluster, "often");

    cluster.kill_everything();
    cluster.up_again(&[]);
    ask(cluster, "schedule create vault --backup --group g --volumes db,idle --every 1s --keep-last 1");
    with_disk(cluster, "db", |nbd| {
        nbd.send(CMD_TRIM, 0, 0, 8 << 20, &[]).expect("sent");
        assert_eq!(nbd.receive().expect("a reply").1, 0);
    });
    assert_eq!(read_newest(cluster, "often", "db"), 0, "a discard is a change");
    wait_for(cluster, "vault", |shown| shown["last_success_at"].is_u64());
    write(cluster, "db", 3);
    assert_eq!(read_newest(cluster, "often", "db"), 3);
    next_run(cluster, "vault");
    let last = wait_for(cluster, "often", |shown| shown["last_run"]["unchanged"] == 2);
    assert_eq!(snapshots(&last, "db").len(), 2);
    assert!(!snapshots(&last, "db").contains(&snapshots(&first, "db")[0]));

    assert_eq!(ask(cluster, "schedule pause vault")["state"], "paused");
    let listed = ask(cluster, "backup list");
    let [one, other] = &listed["backups"].as_array().expect("a list")[..] else { panic!("{listed}") };
    assert!(one["group"].is_string() && one["group"] == other["group"], "{listed}");
    let of_db = if one["volume"] == "db" { one } else { other };
    ask(cluster, &format!("backup restore {} copy", of_db["id"].as_str().expect("an id")));
    assert_eq!(read(cluster, "copy"), 3);

    for schedule in ["often", "vault"] {
        assert_eq!(ask(cluster, &format!("schedule delete {schedule} --snapshots"))["snapshots_kept"], 0);
    }
    assert_eq!(ask(cluster, "snapshot list").as_array().map(Vec::len), Some(1), "db@mine stays");
}

#[test]
fn snapshots_and_backups_go_on_across_a_migration() {
    let cluster = &Cluster::up(SMALL);
    ask(cluster, "pool create other --replicas 1");
    let before = ask(cluster, "volume create db --size 16MiB --pool default");
    let mut nbd = Nbd::connect(&cluster.attach(&["db"]).address, "db").expect("the gateway answers");
    for mib in 1..9 {
        nbd.write(mib << 20, &vec![mib as u8; 1 << 20]).expect("a reply").expect("written");
    }
    ask(cluster, "schedule create often --volumes db --every 1s --keep-last 3");
    ask(cluster, "schedule create vault --backup --volumes db --every 1s --keep-last 3");
    let mut change = |byte: u8| {
        nbd.write(0, &[byte; 4096]).expect("a reply").expect("written");
        next_run(cluster, "vault");
        snapshots(&next_run(cluster, "often"), "db")
    };
    let backups = || {
        let mut all = ask(cluster, "backup list db")["backups"].as_array().expect("a list").clone();
        all.sort_by_key(|backup| backup["taken_at"].as_u64());
        all
    };
    change(1);
    let (old_snapshots, old_backups) = (change(2), backups());

    // The schedules run every second during the move, and find nothing to copy.
    let after = ask(cluster, "volume migrate db --pool other --rate 4MiB");
    assert!(after["id"] != before["id"] && after["identity"] == before["identity"], "{after}");
    let (new_snapshots, new_backups) = (change(3), backups());
    assert_eq!(new_snapshots[1], old_snapshots[old_snapshots.len() - 1], "{new_snapshots:?}");
    assert_eq!(new_snapshots[1..].iter().map(|it| read(cluster, it)).collect::<Vec<_>>(), [2, 3]);
    assert_eq!(new_backups[1]["id"], old_backups[old_backups.len() - 1]["id"], "{new_backups:?}");
    let log = std::fs::read_to_string(cluster.dir().join("logs/api.log")).expect("the API's log");
    let line = log.lines().rfind(|line| line.contains("made a scheduled backup")).expect("a backup is logged");
    let bytes = line.split("read_bytes=").nth(1).and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
    assert!(bytes.is_some_and(|bytes| (1..=4 << 20).contains(&bytes)), "the backup is incremental: {line}");

    // The way back has changes, and so new snapshots and backups, before and after the cutover.
    ask(cluster, "volume migrate db --pool default --rate 1MiB --no-wait");
    change(4);
    wait_until("the end of the move", TIMEOUT, || {
        let jobs = ask(cluster, "job list");
        if jobs == json!([]) { Ok(()) } else { Err(jobs.to_string()) }
    });
    assert_eq!(ask(cluster, "volume show db")["pool"], "default");
    change(5);
    let last = change(6);
    assert_eq!(last.iter().map(|it| read(cluster, it)).collect::<Vec<_>>(), [4, 5, 6], "older ones have expired");
    let restored = backups().into_iter().enumerate().map(|(number, backup)| {
        ask(cluster, &format!("backup restore {} copy{number}", backup["id"].as_str().expect("an id")));
        with_disk(cluster, &format!("copy{number}"), |nbd| {
            [0, 8 << 20].map(|offset| nbd.read(offset, 4096).expect("a reply").expect("read")[0])
        })
    });
    assert_eq!(restored.collect::<Vec<_>>(), [[4, 8], [5, 8], [6, 8]]);
    wait_for_codes(cluster, &[]);
}

#[test]
fn a_site_that_was_rolled_back_keeps_the_backups_of_its_lost_volumes() {
    let (cluster, aside) = (&Cluster::up(SMALL), tempfile::tempdir().expect("a temporary directory"));
    let (image, repository) = (aside.path().join("image"), aside.path().join("backups"));
    let copy = |from: &Path, to: &Path| run_ok(Command::new("cp").args(["-aT", "--sparse=always"]).args([from, to]));
    let backups = |volume: &str| ask(cluster, &format!("backup list {volume}"))["backups"].take();
    let fill = |volume: &str| {
        let created = ask(cluster, &format!("volume create {volume} --size 8MiB"));
        for byte in [1, 2] {
            write(cluster, volume, byte);
            next_run(cluster, "vault");
        }
        created
    };
    ask(cluster, "schedule create vault --backup --pool default --every 1s --keep-last 1");
    cluster.ok(&["down"]);
    copy(cluster.dir(), &image);
    cluster.up_again(&[]);
    let orders = fill("orders");
    let saved = backups("orders");
    assert!(orders["identity"].is_string() && saved[0]["volume_identity"] == orders["identity"], "{saved}");

    cluster.ok(&["down"]);
    copy(&cluster.dir().join("backups"), &repository);
    std::fs::remove_dir_all(cluster.dir()).expect("removed");
    copy(&image, cluster.dir());
    copy(&repository, &cluster.dir().join("backups"));
    cluster.up_again(&[]);
    let scratch = fill("scratch");
    assert!(scratch["id"] == orders["id"] && scratch["identity"] != orders["identity"], "{scratch}");
    assert_eq!(backups("orders"), saved);
    assert_eq!(backups("scratch").as_array().map(Vec::len), Some(1), "its own backups expire");
    ask(cluster, &format!("backup restore {} found", saved[0]["id"].as_str().expect("an id")));
    assert_eq!(read(cluster, "found"), 2);
}

fn wait_for_codes(cluster: &Cluster, expected: &[&str]) {
    wait_until("the health codes", TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(200));
        let report = cluster.run(&["health", "--json"]).stdout;
        let codes = ["SCHEDULE_INEFFECTIVE", "PROTECTION_LOST"].into_iter().filter(|code| report.contains(*code));
        if codes.eq(expected.iter().copied()) { Ok(()) } else { Err(report.clone()) }
    });
}

#[test]
fn protection_follows_a_restore_and_reports_backups_that_vanish() {
    let cluster = &Cluster::up(SMALL);
    let db = || ask(cluster, "protection --volumes db")["volumes"][0].take();
    ask(cluster, "volume create db --size 8MiB");
    assert_eq!(db()["state"], "none");
    write(cluster, "db", 1);
    let backup = ask(cluster, "backup create db");
    assert!(db()["state"] == "manual" && db()["verified_backup_at"].is_null(), "{}", db());
    ask(cluster, "backup verify");
    assert!(db()["backup_at"].is_u64() && db()["verified_backup_at"] == db()["backup_at"], "{}", db());

    ask(cluster, "schedule create vault --backup --volumes db --cron @yearly --keep-yearly 2 --verify");
    ask(cluster, "volume rename db db-old");
    ask(cluster, &format!("backup restore {} db", backup["id"].as_str().expect("an id")));
    wait_for_codes(cluster, &["SCHEDULE_INEFFECTIVE"]);
    assert_eq!(db()["state"], "lost");
    ask(cluster, "schedule set vault --volumes db");
    assert_eq!(ask(cluster, "schedule run vault --wait")["last_run"]["created"], 1);
    assert!(db()["state"] == "protected" && db()["verified_backup_at"].is_u64(), "{}", db());
    wait_for_codes(cluster, &[]);

    let directory = &backup["directory"];
    std::fs::remove_dir_all(cluster.dir().join("backups").join(directory.as_str().expect("a name"))).expect("removed");
    wait_for_codes(cluster, &["PROTECTION_LOST"]);
    let problem = advice::problem(cluster, "PROTECTION_LOST", "");
    assert_eq!(cluster.json(&advice::printed(&problem, "protection accept"))["accepted"], json!(["db-old"]));
    wait_for_codes(cluster, &[]);
}

#[test]
fn a_lower_retention_makes_room_in_a_full_directory_of_metadata_backups() {
    let cluster = &Cluster::up(SMALL);
    let directory = cluster.dir().join("saved");
    let Some(_small) = Small::mount("a_full_directory_of_metadata_backups", &directory, "4m") else { return };
    let count = || std::fs::read_dir(&directory).expect("listed").count();
    ask(cluster, &format!("schedule create meta --metadata {} --every 1s --keep-last 99", directory.display()));
    // The newest of these files may still be a temporary one.
    wait_for(cluster, "meta", |_| count() >= 5);
    let filler = std::fs::File::create(directory.join("filler")).expect("created");
    wait_for(cluster, "meta", |shown| {
        (&filler).write_all(&vec![1; 4 << 20]).expect_err("it does not fit");
        shown["last_run"].to_string().contains("No space left on device")
    });
    assert!(count() >= 5, "no backup that the retention keeps is given up");

    let problem = advice::problem(cluster, "SCHEDULE_FAILING", "meta");
    ask(cluster, "schedule set meta --keep-last 1");
    next_run(cluster, "meta");
    wait_for(cluster, "meta", |_| count() == 2);
    advice::wait_until_gone(cluster, &problem);
    assert!(directory.join("filler").exists());
}

#[test]
fn the_metadata_backs_itself_up_and_bad_input_changes_nothing() {
    let cluster = &Cluster::up(SMALL);
    let directory = cluster.dir().join("mount/saved");
    ask(cluster, "volume create db --size 8MiB");
    ask(cluster, &format!("schedule create meta --metadata {} --every 1s --keep-last 1", directory.display()));
    for (line, expected) in [
        ("create meta --volumes db --every 1h --keep-last 1", "exists already"),
        ("create s --volumes db,nope --every 1h --keep-last 1", "\"nope\" does not exist"),
        ("create s --volumes db,db --every 1h --keep-last 1", "named twice"),
        ("create s --volumes db --every 1h", "--keep-last"),
        ("create s --volumes db --every 1h --keep-last 501", "1 to 500"),
        ("create s --label =x --every 1h --keep-last 1", "invalid label key"),
        ("create s1.5h --label a=b,a=c --every 1.5h --keep-last 1", "given twice"),
        ("create s --volumes db --every 1h --keep-last 1 --verify", "backs up volumes"),
        ("create db.weekly --volumes nope --every 1w --keep-last 1", "\"nope\" does not exist"),
        ("set meta --cron 5", "needs 5 fields"),
        ("set meta --every 0s", "1 second"),
        ("set meta --timezone Berlin", "Europe/Berlin"),
        ("set meta --keep-last 0", "add up to 0"),
        ("set meta --metadata here", "absolute"),
        ("set meta --volumes db", "create another"),
        ("pause s", "does not exist"),
    ] {
        let error = cluster.fails(&words(&format!("schedule {line}")));
        assert!(error.contains(expected), "{line}: {error}");
    }
    wait_for(cluster, "meta", |shown| shown["state"] == "failing");
    assert!(cluster.ok(&words("schedule show meta")).contains("No such file or directory"));

    std::fs::create_dir_all(&directory).expect("created");
    let foreign = directory.join("meta-20200101T000000Z-0000000000000000.mds");
    std::fs::write(&foreign, "another cluster's").expect("written");
    wait_for(cluster, "meta", |shown| shown["last_run"]["expired"] == 1);
    ask(cluster, "schedule set meta --every 1d");
    let shown = wait_for(cluster, "meta", |shown| shown["state"] == "waiting");
    let (_, file) = shown["last_run"]["file"].as_str().and_then(|file| file.split_once(':')).expect("HOST:PATH");
    assert_eq!((std::fs::read_dir(&directory).expect("listed").count(), foreign.exists()), (2, true));
    assert_eq!(std::fs::metadata(file).expect("saved").permissions().mode() & 0o777, 0o600);
    assert!(ask(cluster, "audit list").to_string().contains("MdsBackupDone"));

    cluster.ok(&["down"]);
    std::fs::remove_dir_all(cluster.dir().join("mds.1/data")).expect("removed");
    cluster.ok(&["mds", "restore", file]);
    cluster.up_again(&[]);
    assert_eq!(ask(cluster, "volume list")[0]["name"], "db");
    wait_for(cluster, "meta", |shown| shown["state"] == "waiting");
}

#[test]
fn a_tenant_reverts_and_deletes_a_volume_that_has_scheduled_snapshots() {
    let cluster = &Cluster::nothing();
    cluster.keep_ports();
    let url = cluster.up_again(SMALL)["api"].take();
    let project = Project::open(
        cluster,
        url.as_str().and_then(|url| url.split('/').nth(2)).into_iter().map(Into::into).collect(),
    );
    let wait_for_status = |kind: &str, id: &str, status: Value| {
        wait_until(kind, TIMEOUT, || {
            let (_, shown) = project.ask(0, &format!("GET /v3/{kind}s/{id}"), &Value::Null).expect("an answer");
            if shown[kind]["status"] == status { Ok(()) } else { Err(shown.to_string()) }
        });
    };
    let create = |kind: &str, fields: Value| {
        let created = project.expect(0, &format!("POST /v3/{kind}s"), &json!({kind: fields}));
        let id = created[kind]["id"].as_str().expect("an id").to_owned();
        wait_for_status(kind, &id, "available".into());
        id
    };
    let volume = create("volume", json!({"size": 1}));
    let snapshot = create("snapshot", json!({"volume_id": volume}));
    ask(cluster, "schedule create all --pool default --every 1s --keep-last 5");
    wait_for(cluster, "all", |shown| shown["last_success_at"].is_u64());

    project.expect(0, &format!("POST /v3/volumes/{volume}/action"), &json!({"revert": {"snapshot_id": snapshot}}));
    wait_for_status("volume", &volume, "available".into());
    wait_for(cluster, "all", |shown| shown["snapshots"][1].is_object());
    for (kind, id) in [("snapshot", snapshot), ("volume", volume)] {
        project.expect(0, &format!("DELETE /v3/{kind}s/{id}"), &Value::Null);
        wait_for_status(kind, &id, Value::Null);
    }
    assert_eq!(ask(cluster, "bin list").as_array().map(Vec::len), Some(1));
}

#[test]
fn a_schedule_follows_its_volume_through_failover_and_failback() {
    let Sites { east, west } = &Sites::up();
    ask(east, "volume create db --size 8MiB");
    ask(west, "volume create unrelated --size 8MiB");
    write(east, "db", 1);
    ask(east, "schedule create often --pool default --every 1s --keep-last 2");
    ask(east, "mirror enable db --peer west --rpo 5s --wait");
    wait_for(west, "often.east", |shown| shown["state"] == "standby");
    let refusal = west.fails(&words("schedule create own.east --pool default --every 1h --keep-last 1"));
    assert!(refusal.contains("reserved for the schedules of peer east"), "{refusal}");
    assert!(west.fails(&words("schedule delete often.east")).contains("comes from east"));
    ask(west, "mirror test-failover db");
    write(east, "db", 2);
    assert_eq!(read_newest(east, "often", "db"), 2);

    east.kill_everything();
    ask(west, "mirror failover db --force");
    write(west, "db", 3);
    assert_eq!(read_newest(west, "often.east", "db"), 3);
    assert_eq!(ask(west, "schedule show often.east")["volumes"], json!(["db"]));

    east.up_again(&[]);
    ask(east, "mirror failback db --force --resync-only");
    wait_for(east, "often", |shown| shown["last_run"]["skipped"] == 1 && shown["last_run"]["failed"] == 0);
    ask(east, "mirror failback db");
    assert_eq!(read_newest(east, "often", "db"), 3, "what was written at the other site is a change");
    let standby = wait_for(west, "often.east", |shown| shown["state"] == "standby");
    assert_eq!(read(west, snapshots(&standby, "db").last().expect("kept")), 3);
}
