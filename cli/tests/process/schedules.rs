//! Schedules with real daemons. The tests wait for runs, and never count them.

use crate::full_host::Small;
use crate::support::advice;
use crate::support::sites::{SMALL, Sites};
use ashlar_test_kit::nbd::CMD_TRIM;
use ashlar_test_kit::{Cluster, Project, run_ok, wait_until, words};
use serde_json::{Value, json};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(180);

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

pub fn write(cluster: &Cluster, volume: &str, byte: u8) {
    cluster.with_disk(volume, |nbd| nbd.write(0, &[byte; 4096])).expect("a reply").expect("written");
}

pub fn read(cluster: &Cluster, disk: &str) -> u8 {
    cluster.with_disk(disk, |nbd| nbd.read(0, 4096)).expect("a reply").expect("read")[0]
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
    cluster.json_line("volume create db --size 8MiB");
    cluster.json_line("volume create idle --size 8MiB --provision lazy");
    cluster.json_line("snapshot create db@mine");
    write(cluster, "db", 1);
    cluster.json_line("schedule create often --pool default --every 1s --keep-last 2");
    let first = next_run(cluster, "often");

    cluster.kill_everything();
    cluster.up_again(&[]);
    cluster.json_line("schedule create vault --backup --group g --volumes db,idle --every 1s --keep-last 1");
    cluster.with_disk("db", |nbd| {
        nbd.must_run(CMD_TRIM, 0, 8 << 20);
    });
    assert_eq!(read_newest(cluster, "often", "db"), 0, "a discard is a change");
    wait_for(cluster, "vault", |shown| shown["last_success_at"].is_u64());
    write(cluster, "db", 3);
    assert_eq!(read_newest(cluster, "often", "db"), 3);
    next_run(cluster, "vault");
    let last = wait_for(cluster, "often", |shown| shown["last_run"]["unchanged"] == 2);
    assert_eq!(snapshots(&last, "db").len(), 2);
    assert!(!snapshots(&last, "db").contains(&snapshots(&first, "db")[0]));

    assert_eq!(cluster.json_line("schedule pause vault")["state"], "paused");
    let listed = cluster.json_line("backup list");
    let [one, other] = &listed["backups"].as_array().expect("a list")[..] else { panic!("{listed}") };
    assert!(one["group"].is_string() && one["group"] == other["group"], "{listed}");
    let of_db = if one["volume"] == "db" { one } else { other };
    cluster.json_line(&format!("backup restore {} copy", of_db["id"].as_str().expect("an id")));
    assert_eq!(read(cluster, "copy"), 3);

    for schedule in ["often", "vault"] {
        assert_eq!(cluster.json_line(&format!("schedule delete {schedule} --snapshots"))["snapshots_kept"], 0);
    }
    assert_eq!(cluster.json_line("snapshot list").as_array().map(Vec::len), Some(1), "db@mine stays");
}

#[test]
fn snapshots_and_backups_go_on_across_a_migration() {
    let cluster = &Cluster::up(SMALL);
    cluster.json_line("pool create other --replicas 1");
    let before = cluster.json_line("volume create db --size 16MiB --pool default");
    let mut nbd = cluster.open("db");
    for mib in 1..9 {
        nbd.must_write(mib << 20, &vec![mib as u8; 1 << 20]);
    }
    cluster.json_line("schedule create often --volumes db --every 1s --keep-last 3");
    cluster.json_line("schedule create vault --backup --volumes db --every 1s --keep-last 3");
    let mut change = |byte: u8| {
        nbd.must_write(0, &[byte; 4096]);
        next_run(cluster, "vault");
        snapshots(&next_run(cluster, "often"), "db")
    };
    let backups = || {
        let mut all = cluster.json_line("backup list db")["backups"].as_array().expect("a list").clone();
        all.sort_by_key(|backup| backup["taken_at"].as_u64());
        all
    };
    change(1);
    let (old_snapshots, old_backups) = (change(2), backups());

    // The schedules run every second during the move, and find nothing to copy.
    let after = cluster.json_line("volume migrate db --pool other --rate 4MiB");
    assert!(after["id"] != before["id"] && after["identity"] == before["identity"], "{after}");
    let (new_snapshots, new_backups) = (change(3), backups());
    assert_eq!(new_snapshots[1], old_snapshots[old_snapshots.len() - 1], "{new_snapshots:?}");
    assert_eq!(new_snapshots[1..].iter().map(|it| read(cluster, it)).collect::<Vec<_>>(), [2, 3]);
    assert_eq!(new_backups[1]["id"], old_backups[old_backups.len() - 1]["id"], "{new_backups:?}");
    let log = cluster.read("logs/api.log");
    let line = log.lines().rfind(|line| line.contains("made a scheduled backup")).expect("a backup is logged");
    let bytes = line.split("read_bytes=").nth(1).and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
    assert!(bytes.is_some_and(|bytes| (1..=4 << 20).contains(&bytes)), "the backup is incremental: {line}");

    // The way back has changes, and so new snapshots and backups, before and after the cutover.
    cluster.json_line("volume migrate db --pool default --rate 1MiB --no-wait");
    change(4);
    cluster.wait_for("the end of the move", TIMEOUT, &words("job list"), |jobs| *jobs == json!([]));
    assert_eq!(cluster.json_line("volume show db")["pool"], "default");
    change(5);
    let last = change(6);
    assert_eq!(last.iter().map(|it| read(cluster, it)).collect::<Vec<_>>(), [4, 5, 6], "older ones have expired");
    let restored = backups().into_iter().enumerate().map(|(number, backup)| {
        cluster.json_line(&format!("backup restore {} copy{number}", backup["id"].as_str().expect("an id")));
        cluster.with_disk(&format!("copy{number}"), |nbd| [0, 8 << 20].map(|offset| nbd.must_read(offset, 4096)[0]))
    });
    assert_eq!(restored.collect::<Vec<_>>(), [[4, 8], [5, 8], [6, 8]]);
    wait_for_codes(cluster, &[]);
}

#[test]
fn a_site_that_was_rolled_back_keeps_the_backups_of_its_lost_volumes() {
    let (cluster, aside) = (&Cluster::up(SMALL), tempfile::tempdir().expect("a temporary directory"));
    let (image, repository) = (aside.path().join("image"), aside.path().join("backups"));
    let copy = |from: &Path, to: &Path| run_ok(Command::new("cp").args(["-aT", "--sparse=always"]).args([from, to]));
    let backups = |volume: &str| cluster.json_line(&format!("backup list {volume}"))["backups"].take();
    let fill = |volume: &str| {
        let created = cluster.json_line(&format!("volume create {volume} --size 8MiB"));
        for byte in [1, 2] {
            write(cluster, volume, byte);
            next_run(cluster, "vault");
        }
        created
    };
    cluster.json_line("schedule create vault --backup --pool default --every 1s --keep-last 1");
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
    cluster.json_line(&format!("backup restore {} found", saved[0]["id"].as_str().expect("an id")));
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
    let db = || cluster.json_line("protection --volumes db")["volumes"][0].take();
    cluster.json_line("volume create db --size 8MiB");
    assert_eq!(db()["state"], "none");
    write(cluster, "db", 1);
    let backup = cluster.json_line("backup create db");
    assert!(db()["state"] == "manual" && db()["verified_backup_at"].is_null(), "{}", db());
    cluster.json_line("backup verify");
    assert!(db()["backup_at"].is_u64() && db()["verified_backup_at"] == db()["backup_at"], "{}", db());

    cluster.json_line("schedule create vault --backup --volumes db --cron @yearly --keep-yearly 2 --verify");
    cluster.json_line("volume rename db db-old");
    cluster.json_line(&format!("backup restore {} db", backup["id"].as_str().expect("an id")));
    wait_for_codes(cluster, &["SCHEDULE_INEFFECTIVE"]);
    assert_eq!(db()["state"], "lost");
    cluster.json_line("schedule set vault --volumes db");
    assert_eq!(cluster.json_line("schedule run vault --wait")["last_run"]["created"], 1);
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
    cluster.json_line(&format!("schedule create meta --metadata {} --every 1s --keep-last 99", directory.display()));
    // The newest of these files may still be a temporary one.
    wait_for(cluster, "meta", |_| count() >= 5);
    let filler = std::fs::File::create(directory.join("filler")).expect("created");
    wait_for(cluster, "meta", |shown| {
        (&filler).write_all(&vec![1; 4 << 20]).expect_err("it does not fit");
        shown["last_run"].to_string().contains("No space left on device")
    });
    assert!(count() >= 5, "no backup that the retention keeps is given up");

    let problem = advice::problem(cluster, "SCHEDULE_FAILING", "meta");
    cluster.json_line("schedule set meta --keep-last 1");
    next_run(cluster, "meta");
    wait_for(cluster, "meta", |_| count() == 2);
    advice::wait_until_gone(cluster, &problem);
    assert!(directory.join("filler").exists());
}

#[test]
fn the_metadata_backs_itself_up_and_bad_input_changes_nothing() {
    let cluster = &Cluster::up(SMALL);
    let directory = cluster.dir().join("mount/saved");
    cluster.json_line("volume create db --size 8MiB");
    cluster.json_line(&format!("schedule create meta --metadata {} --every 1s --keep-last 1", directory.display()));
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
    assert!(cluster.ok_line("schedule show meta").contains("No such file or directory"));

    std::fs::create_dir_all(&directory).expect("created");
    let foreign = directory.join("meta-20200101T000000Z-0000000000000000.mds");
    std::fs::write(&foreign, "another cluster's").expect("written");
    wait_for(cluster, "meta", |shown| shown["last_run"]["expired"] == 1);
    cluster.json_line("schedule set meta --every 1d");
    let shown = wait_for(cluster, "meta", |shown| shown["state"] == "waiting");
    let (_, file) = shown["last_run"]["file"].as_str().and_then(|file| file.split_once(':')).expect("HOST:PATH");
    assert_eq!((std::fs::read_dir(&directory).expect("listed").count(), foreign.exists()), (2, true));
    assert_eq!(std::fs::metadata(file).expect("saved").permissions().mode() & 0o777, 0o600);
    assert!(cluster.json_line("audit list").to_string().contains("MdsBackupDone"));

    cluster.ok(&["down"]);
    std::fs::remove_dir_all(cluster.dir().join("mds.1/data")).expect("removed");
    cluster.ok(&["mds", "restore", file]);
    cluster.up_again(&[]);
    assert_eq!(cluster.json_line("volume list")[0]["name"], "db");
    wait_for(cluster, "meta", |shown| shown["state"] == "waiting");
}

#[test]
fn a_tenant_reverts_and_deletes_a_volume_that_has_scheduled_snapshots() {
    let cluster = &Cluster::up(SMALL);
    let project = Project::of(cluster);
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
    cluster.json_line("schedule create all --pool default --every 1s --keep-last 5");
    wait_for(cluster, "all", |shown| shown["last_success_at"].is_u64());

    project.expect(0, &format!("POST /v3/volumes/{volume}/action"), &json!({"revert": {"snapshot_id": snapshot}}));
    wait_for_status("volume", &volume, "available".into());
    wait_for(cluster, "all", |shown| shown["snapshots"][1].is_object());
    for (kind, id) in [("snapshot", snapshot), ("volume", volume)] {
        project.expect(0, &format!("DELETE /v3/{kind}s/{id}"), &Value::Null);
        wait_for_status(kind, &id, Value::Null);
    }
    assert_eq!(cluster.json_line("bin list").as_array().map(Vec::len), Some(1));
}

#[test]
fn a_schedule_follows_its_volume_through_failover_and_failback() {
    let Sites { east, west } = &Sites::up();
    east.json_line("volume create db --size 8MiB");
    west.json_line("volume create unrelated --size 8MiB");
    write(east, "db", 1);
    east.json_line("schedule create often --pool default --every 1s --keep-last 2");
    east.json_line("mirror enable db --peer west --rpo 5s --wait");
    wait_for(west, "often.east", |shown| shown["state"] == "standby");
    west.refuses_line(
        "schedule create own.east --pool default --every 1h --keep-last 1",
        "reserved for the schedules of peer east",
    );
    west.refuses_line("schedule delete often.east", "comes from east");
    west.json_line("mirror test-failover db");
    write(east, "db", 2);
    assert_eq!(read_newest(east, "often", "db"), 2);

    east.kill_everything();
    west.json_line("mirror failover db --force");
    write(west, "db", 3);
    assert_eq!(read_newest(west, "often.east", "db"), 3);
    assert_eq!(west.json_line("schedule show often.east")["volumes"], json!(["db"]));

    east.up_again(&[]);
    east.json_line("mirror failback db --force --resync-only");
    wait_for(east, "often", |shown| shown["last_run"]["skipped"] == 1 && shown["last_run"]["failed"] == 0);
    east.json_line("mirror failback db");
    assert_eq!(read_newest(east, "often", "db"), 3, "what was written at the other site is a change");
    let standby = wait_for(west, "often.east", |shown| shown["state"] == "standby");
    assert_eq!(read(west, snapshots(&standby, "db").last().expect("kept")), 3);
}
