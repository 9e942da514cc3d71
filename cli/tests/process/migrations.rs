//! Volumes that migrate to another pool on a real cluster, while they are written and while daemons die.

use ashlar_test_kit::history::BLOCK;
use ashlar_test_kit::{Cluster, History, MIB, Nbd, kill, wait_until};
use serde_json::Value;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);
/// The writer has the blocks before this; behind it lies what only the job copies.
const WRITTEN_BLOCKS: u64 = 4 * MIB / BLOCK as u64;
const KEPT_MIB: std::ops::Range<u64> = 4..28;

/// Does something while the volume is written through this connection, which sees no error.
pub fn while_written(history: &mut History, nbd: &mut Nbd, work: impl FnOnce()) {
    history.write_during(nbd, WRITTEN_BLOCKS, PATIENCE, |more| {
        more("nothing is written before", 50);
        work();
        more("nothing is written afterwards", 50);
    });
    history.check(nbd).expect("all that was acknowledged is there");
}

fn shown(cluster: &Cluster) -> Value {
    cluster.json(&["volume", "show", "disk"])
}

pub fn kill_and_start(cluster: &Cluster, daemons: &[&str]) {
    for daemon in daemons {
        kill(cluster.pids().into_iter().find(|(name, _)| name.starts_with(daemon)).expect("it runs").1);
    }
    cluster.up_again(&[]);
}

#[test]
fn a_volume_migrates_there_and_back_while_it_is_written_and_daemons_are_killed() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["pool", "create", "other", "--replicas", "3"]);
    let export = cluster.volume("disk", "64MiB");
    let (mut nbd, mut history) = (export.connect(), History::default());
    for mib in KEPT_MIB {
        nbd.must_write(mib * MIB, &vec![mib as u8; MIB as usize]);
    }
    let before = shown(&cluster);

    while_written(&mut history, &mut nbd, || {
        cluster.ok(&["volume", "migrate", "disk", "--pool", "other", "--rate", "1MiB", "--no-wait"]);
        // However slow this machine is, the job is not done before the daemons are killed.
        cluster.ok(&["job", "pause", "job.1"]);
        kill_and_start(&cluster, &["osd.2", "mds.1"]);
        cluster.ok(&["job", "resume", "job.1"]);
    });
    assert_eq!(cluster.json(&["job", "show", "job.1"])["kind"], "migrate");
    cluster.ok(&["job", "pause", "job.1"]);
    kill_and_start(&cluster, &["gateway"]);
    let mut nbd = export.connect();
    while_written(&mut history, &mut nbd, || {
        cluster.ok(&["job", "rate", "job.1", "none"]);
        cluster.ok(&["job", "resume", "job.1"]);
        wait_until("the old pool keeps something", PATIENCE, || match cluster.status()["volumes_kept"].as_u64() {
            Some(0) => Ok(()),
            kept => Err(format!("{kept:?}")),
        });
        assert_eq!((&shown(&cluster)["pool"], &shown(&cluster)["provision"]), (&"other".into(), &"thin".into()));
        cluster.wait_in_sync(PATIENCE);
        let text = cluster.ok(&["volume", "migrate", "disk", "--pool", "default", "--provision", "lazy"]);
        assert!(text.contains("has migrated to pool default"), "{text}");
    });

    let after = shown(&cluster);
    assert_eq!((&after["provision"], &after["origin"]), (&"lazy".into(), &Value::Null));
    assert_eq!((&after["first_id"], &after["attachments"][0]["id"]), (&before["id"], &before["attachments"][0]["id"]));
    for mib in KEPT_MIB.start..KEPT_MIB.end + 1 {
        let data = nbd.must_read(mib * MIB, MIB as u32);
        assert!(data == vec![if KEPT_MIB.contains(&mib) { mib as u8 } else { 0 }; MIB as usize], "MiB {mib}");
    }
}

#[test]
fn snapshots_move_along_while_the_volume_is_written_and_daemons_are_killed() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["pool", "create", "other", "--replicas", "3"]);
    let export = cluster.volume("disk", "64MiB");
    let (mut nbd, mut history) = (export.connect(), History::default());
    let contents = |disk: &str| {
        let output = cluster.command(&["volume", "export", disk, "-"]).output().expect("the binary is built");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    let take = |disk: &'static str| {
        cluster.ok(&["snapshot", "create", disk]);
        (disk, contents(disk))
    };
    for mib in KEPT_MIB {
        nbd.must_write(mib * MIB, &vec![mib as u8; MIB as usize]);
    }
    let mut snapshots = Vec::new();

    while_written(&mut history, &mut nbd, || {
        snapshots.push(take("disk@before"));
        cluster.ok(&["volume", "migrate", "disk", "--pool", "other", "--rate", "1MiB", "--no-wait"]);
        cluster.ok(&["job", "pause", "job.1"]);
        snapshots.push(take("disk@during"));
        cluster.ok(&["job", "resume", "job.1"]);
        kill_and_start(&cluster, &["osd.2", "mds.1"]);
        cluster.wait_in_sync(PATIENCE);
        // On a slow machine the job may have ended meanwhile.
        cluster.run(&["job", "rate", "job.1", "none"]);
        cluster.wait_for("the job goes on", PATIENCE, &["job", "list"], |jobs| *jobs == Value::Array(Vec::new()));
    });

    assert_eq!((&shown(&cluster)["pool"], &shown(&cluster)["origin"]), (&"other".into(), &Value::Null));
    for (disk, before) in snapshots {
        assert!(contents(disk) == before, "{disk} has changed");
    }
}
