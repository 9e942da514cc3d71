//! C1 and C2.

use super::*;
use ashlar_types::control::{RunId, ScheduleId};
use ashlar_types::encryption::EncryptionRequest as E;
use ashlar_types::lock::{Lock, LockMode, LockRule, LockTime};
use ashlar_types::survey::Survey;
use {ControlRequest as R, LockMode::*};

const NOW: LockTime = LockTime { running: 50, unix: 1_800_000_000 };

impl Cluster {
    fn with_lock(mode: LockMode) -> Cluster {
        let mut cluster = Cluster::with_two_pools();
        cluster.group("s", &["v"]).expect("taken");
        cluster.pass_barriers();
        cluster.lock("v@s", mode, 1000).expect("locked");
        cluster
    }

    pub(super) fn lock(&mut self, snapshot: &str, mode: LockMode, seconds: u64) -> Outcome {
        self.ask(R::SnapshotLock { snapshots: vec![disk(snapshot)], rule: LockRule { mode, seconds }, at: NOW })
    }

    fn locks(&self) -> Vec<Lock> {
        let Some(Ok(ControlReply::Locks(page))) = self.state.query(&R::LockList { volume: None, after: None }) else {
            panic!("a read")
        };
        page.snapshots.iter().map(|locked| locked.lock).collect()
    }

    fn assert_undeletable(&mut self) {
        let (v, s, with_snapshots) = (|| name("v"), || name("s"), true);
        for request in [
            R::SnapshotDelete { volume: v(), name: s() },
            R::SnapshotGroupDelete { name: s() },
            R::VolumeDelete { name: v(), with_snapshots },
            R::VolumeWipe { name: v(), with_snapshots, at: 0 },
            R::VolumeToBin { name: v(), with_snapshots, retention: Some(1), at: 0 },
            R::VolumeToBin { name: v(), with_snapshots, retention: None, at: 0 },
        ] {
            let in_records = RecordsChange { command: Some(request.clone()), ..RecordsChange::default() };
            for request in [request, R::RecordsChange(Box::new(in_records))] {
                assert!(refusal(self.ask(request.clone())).contains("v@s is locked"), "{request:?}");
            }
        }
    }
}

#[test]
fn nothing_deletes_a_locked_snapshot_until_the_running_time_is_over() {
    let mut cluster = Cluster::with_lock(Compliance);
    assert_eq!(cluster.locks(), [Lock { mode: Compliance, until: NOW.unix + 1000 }]);
    cluster.assert_undeletable();
    cluster.revert("v", "s", false).expect("that keeps the snapshot");
    for now in
        [LockTime { unix: u64::MAX, ..NOW }, LockTime { running: 0, unix: 0 }, LockTime { running: 1050, unix: 7 }]
    {
        cluster.command(Command::LockClock { now }).expect("never refused");
        cluster.state = ClusterState::decode(&cluster.state.encode()).expect("its own bytes");
        cluster.assert_undeletable();
    }
    cluster.command(Command::LockClock { now: LockTime { running: 1051, unix: 8 } }).expect("never refused");
    assert_eq!(cluster.locks(), []);
    cluster.delete_all_of("v").expect("the lock has ended");
}

#[test]
fn a_lock_only_grows_and_only_governance_is_lifted() {
    let (mut cluster, unlock) = (Cluster::with_lock(Governance), || R::SnapshotUnlock { snapshot: disk("v@s") });
    assert!(refusal(cluster.lock("v@s", Compliance, 999)).contains("can only be extended"));
    cluster.ask(unlock()).expect("governance");
    assert_eq!(cluster.locks(), []);
    cluster.lock("v@s", Governance, 10).and(cluster.lock("v@s", Compliance, 10)).expect("stricter");
    assert!(refusal(cluster.lock("v@s", Governance, 5000)).contains("can only be extended"));
    assert!(refusal(cluster.ask(unlock())).contains("nobody can lift"));
    cluster.lock("v@s", Compliance, 20).expect("longer");
    for (snapshot, seconds, reason) in
        [("v@s", 0, "1 second"), ("v@s", u64::MAX, "3650 days"), ("v", 30, "is a volume")]
    {
        assert!(refusal(cluster.lock(snapshot, Compliance, seconds)).contains(reason), "{reason}");
    }
    let rule = LockRule { mode: Compliance, seconds: 99 };
    assert!(cluster.ask(R::SnapshotLock { snapshots: vec![disk("v@s"), disk("v@none")], rule, at: NOW }).is_err());
    assert_eq!(cluster.locks(), [Lock { mode: Compliance, until: NOW.unix + 20 }]);
}

#[test]
fn a_lock_follows_its_snapshot_through_an_encryption_and_keeps_the_master_key() {
    let mut cluster = Cluster::with_lock(Compliance);
    cluster
        .ask(R::VolumeMigrate { name: name("v"), pool: name("q"), provision: None, rate: None }.encrypted_if(true))
        .expect("begun");
    cluster.rotate(1);
    cluster.finish_move(cluster.jobs()[0].id);
    assert!(cluster.v().has_moved() && cluster.v().properties.encrypted);
    cluster.assert_undeletable();
    cluster.rotate(2);
    assert!(cluster.ask(E::MasterKeyDestroy { version: 1 }.into()).is_err(), "it still wraps the volume's key");
}

#[test]
fn a_schedule_does_not_expire_a_locked_snapshot() {
    let (mut cluster, schedule) = (Cluster::with_volume(1, 1), ScheduleId(1));
    let (run, volume) = (RunId { schedule, started_at: 0 }, cluster.v().id);
    cluster.ask(R::ScheduledCreate { run, name: name("s"), volumes: vec![volume], taken_at: 0 }).expect("taken");
    cluster.lock("v@s", Governance, 10).expect("locked");
    let id = cluster.state.volumes.table()[&volume].snapshots[&name("s")].id;
    for left in [1, 0] {
        cluster.ask(R::ScheduledExpire { schedule, snapshots: vec![(volume, id)] }).expect("never refused");
        assert_eq!(cluster.state.volumes.table()[&volume].snapshots.len(), left);
        let _ = cluster.ask(R::SnapshotUnlock { snapshot: disk("v@s") });
    }
}

#[test]
fn a_metadata_restore_keeps_a_lock_whatever_its_clock_says() {
    let mut cluster = Cluster::with_lock(Compliance);
    let survey = Survey { cluster: ClusterId(7), osd: OsdId(1), ..Survey::default() };
    cluster.state = cluster.state.clone().restored(&[survey], 4_000_000_000).expect("restored").0;
    cluster.assert_undeletable();
}
