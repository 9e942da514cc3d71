//! N1 to N3, the versions of the master key, and erasure.

use super::*;
use ashlar_types::encryption::{
    EncryptionReply, EncryptionRequest as E, Erasure, ErasureState, KeyStore, MasterKey, MasterKeyState, WrappedKey,
};
use ashlar_types::survey::{PgSurvey, Survey};
use ashlar_types::wipe::WipeState;
use ashlar_types::{ChunkId, ChunkIndex, Version};

fn wrapped(version: u32, byte: u8) -> WrappedKey {
    WrappedKey { version, bytes: vec![byte] }
}

impl Cluster {
    /// Encrypted volume `v` in pool `p`, without its key yet.
    fn with_encrypted_volume() -> Cluster {
        let mut cluster = Cluster::with_pool(1, 1);
        let (size, provision) = (1 << 20, Provision::Thin);
        let create = ControlRequest::VolumeCreate { name: name("v"), size, pool: None, provision, wipe_freed: false };
        let Ok(ControlReply::Volume(info)) = cluster.ask(create.encrypted_if(true)) else { panic!("created") };
        assert!(info.properties.encrypted);
        cluster.rotate(1);
        cluster
    }

    pub(super) fn rotate(&mut self, version: u32) {
        let (store, name, state) = (KeyStore::File, format!("key-{version}"), MasterKeyState::Live);
        let master = MasterKey { version, store, name, probe: Vec::new(), created_at: 0, is_backed_up: false, state };
        self.ask(E::MasterKeyAdd(master).into()).expect("the next version");
    }

    fn store(&mut self, volume: VolumeId, replaces: Option<u32>, key: WrappedKey) {
        self.ask(E::KeysStore { keys: vec![(volume, replaces, key)], at: 0 }.into()).expect("never refused");
    }

    pub(super) fn create_keys(&mut self) {
        let version = self.state.master_keys().last().expect("rotated").version;
        for volume in self.state.keys_to_create().collect::<Vec<_>>() {
            self.store(volume, None, wrapped(version, 1));
        }
    }

    fn key(&self, volume: VolumeId) -> Result<Option<WrappedKey>, ControlError> {
        let ControlReply::Encryption(reply) = self.state.volume_key(volume)? else { panic!("a key") };
        let EncryptionReply::Wrapped(key) = *reply else { panic!("{volume} is plain") };
        Ok(key.map(|(wrapped, _)| wrapped))
    }

    fn new_key(&mut self) -> Result<JobId, ControlError> {
        let request = ControlRequest::VolumeMigrate { name: name("v"), pool: name("p"), provision: None, rate: None };
        self.ask(request.encrypted_if(true)).map(|_| self.jobs()[0].id)
    }

    pub(super) fn finish_move(&mut self, job: JobId) {
        self.create_keys();
        assert!((0..10).any(|_| (self.copy_layer(job), self.jobs().is_empty()).1), "{:?}", self.jobs());
        self.do_merges();
        self.pass_all_barriers();
    }

    fn erasures(&self) -> Vec<(bool, ErasureState)> {
        self.state.erasure_list().iter().map(|erasure| (erasure.is_deleted, erasure.state)).collect()
    }

    fn wipe_states(&self) -> Vec<WipeState> {
        let Ok(ControlReply::Wipes(wipes)) = self.state.wipe_list() else { panic!("a list") };
        wipes.iter().map(|wipe| wipe.state).collect()
    }
}

#[test]
fn a_stored_key_is_replaced_only_by_a_rewrap_under_the_newest_version() {
    let (mut cluster, v) = (Cluster::with_encrypted_volume(), VolumeId(1));
    assert_eq!(cluster.key(v), Ok(None));
    cluster.store(v, None, wrapped(1, 1));
    cluster.store(v, None, wrapped(1, 2));
    cluster.rotate(2);
    cluster.rotate(3);
    cluster.store(v, Some(1), wrapped(2, 3));
    cluster.store(v, Some(2), wrapped(3, 4));
    assert_eq!(cluster.key(v), Ok(Some(wrapped(1, 1))));
    assert!(
        refusal(cluster.ask(E::MasterKeyDestroy { version: 2 }.into())).contains("volume v has not been rewrapped")
    );
    cluster.store(v, Some(1), wrapped(3, 5));
    assert!(refusal(cluster.ask(E::MasterKeyDestroy { version: 3 }.into())).contains("it is the newest"));
    assert!(refusal(cluster.ask(E::MasterKeyDestroyed { version: 1 }.into())).contains("is not being destroyed"));
    cluster.ask(E::MasterKeyDestroy { version: 2 }.into()).expect("they wrap nothing");
    assert_eq!(cluster.key(v), Ok(Some(wrapped(3, 5))));
    assert_eq!(ClusterState::decode(&cluster.state.encode()), Ok(cluster.state));
}

#[test]
fn a_version_is_destroyed_only_when_the_newest_backups_do_without_it() {
    let (mut cluster, v) = (Cluster::with_encrypted_volume(), VolumeId(1));
    cluster.create_keys();
    let before = cluster.state.present_coverage();
    cluster.rotate(2);
    let during = cluster.state.present_coverage();
    cluster.store(v, Some(1), wrapped(2, 1));
    let (after, destroy) = (cluster.state.present_coverage(), || E::MasterKeyDestroyIfBackedUp { version: 1 }.into());
    assert!(refusal(cluster.ask(destroy())).contains("version 2 has no backup"));
    cluster.ask(E::MasterKeyBackedUp { names: vec!["key-2".into()] }.into()).expect("noted");
    for coverage in [before, during] {
        cluster.command(Command::BackupCovers(coverage)).expect("noted");
        cluster.ask(ControlRequest::MdsBackupDone { at: 7200 }).expect("dated after the rewrap");
        assert!(refusal(cluster.ask(destroy())).contains("ashlar mds backup"));
    }
    let mut unchecked = Cluster { state: cluster.state.clone() };
    unchecked.ask(E::MasterKeyDestroy { version: 1 }.into()).expect("the released request leaves that to its caller");

    cluster.command(Command::BackupCovers(after)).expect("noted");
    cluster.ask(destroy()).expect("the backups need only version 2");
    cluster.rotate(3);
    cluster.store(v, Some(2), wrapped(3, 1));
    cluster.ask(destroy()).expect("a repeated request destroys nothing more");
    assert!(refusal(cluster.ask(E::MasterKeyDestroyIfBackedUp { version: 2 }.into())).contains("ashlar mds backup"));
}

#[test]
fn every_grant_of_data_is_marked_and_only_its_gateway_needs_the_key() {
    let mut cluster = Cluster::with_encrypted_volume();
    let snapshot = cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    let clone = cluster.clone_one("v@s", "c").expect("cloned");
    cluster.attach_disk("c", "g").expect("attached");
    let open = ControlRequest::OpenAttachment { name: disk("c"), gateway: "g".into(), boot: BootId(1) };
    let (ControlReply::Opened(grant), true) = cluster.ask(open).expect("opened").split_encrypted() else { panic!() };
    let job = cluster.flatten("c").expect("begun").id;
    let worker = cluster.take(job, None).expect("taken");
    for request in [
        ControlRequest::SessionGrant { name: disk("c"), session: grant.session },
        ControlRequest::BaseGrant { volume: VolumeId(1), layer: snapshot.layers[0] },
        ControlRequest::SnapshotGrant { volume: VolumeId(1), snapshot: snapshot.id },
        ControlRequest::JobGrant { job, session: worker },
    ] {
        assert!(matches!(cluster.state.query(&request), Some(Ok(ControlReply::Encrypted(_)))), "{request:?}");
    }
    assert_eq!(cluster.state.keys_in_use(), [VolumeId(1), clone.id].into());
    assert!(cluster.state.needs_key("g", VolumeId(1)) && !cluster.state.needs_key("other", VolumeId(1)));
}

#[test]
fn encrypting_waits_for_the_key_and_wipes_the_plaintext_once_no_clone_needs_it() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.rotate(1);
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    cluster.clone_one("v@s", "c").expect("cloned");
    let job = cluster.new_key().expect("begun");
    assert_eq!(cluster.new_key(), Ok(job));
    (0..2).for_each(|_| drop(cluster.copy_layer(job)));
    assert!(cluster.jobs()[0].waits_for.as_ref().is_some_and(|text| text.contains("its new key")));
    assert!(!cluster.v().properties.encrypted);
    cluster.finish_move(job);
    assert!(cluster.v().properties.encrypted && !cluster.show("c").expect("there").properties.encrypted);
    assert_eq!(cluster.wipe_states(), [WipeState::Kept]);
    // Its former self has a record already.
    cluster.ask(ControlRequest::VolumeWipe { name: name("v"), with_snapshots: true, at: 0 }).expect("deleted");
    cluster.delete_all_of("c").expect("deleted");
    cluster.pass_all_barriers();
    assert_eq!(cluster.wipe_states(), [WipeState::Wiping; 2]);
}

#[test]
fn an_erasure_waits_for_clones_and_then_for_every_version_that_can_have_wrapped_the_key() {
    let mut cluster = Cluster::with_encrypted_volume();
    let job = cluster.new_key().expect("begun");
    cluster.finish_move(job);
    assert_eq!(cluster.erasures(), [(false, ErasureState::Pending(1))]);
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    cluster.clone_one("v@s", "c").expect("cloned");
    cluster.delete_all_of("v").expect("deleted");
    cluster.pass_all_barriers();
    assert_eq!(cluster.erasures(), [(true, ErasureState::KeptForClones(1))]);
    cluster.rotate(2);
    cluster.delete_all_of("c").expect("deleted");
    cluster.pass_all_barriers();
    cluster.rotate(3);
    cluster.ask(E::MasterKeyDestroy { version: 2 }.into()).expect("they wrap nothing");
    cluster.ask(E::MasterKeyDestroyed { version: 2 }.into()).expect("begun");
    assert_eq!(cluster.erasures(), [(true, ErasureState::Pending(2))]);
    cluster.ask(E::MasterKeyDestroyed { version: 1 }.into()).expect("begun");
    assert_eq!(cluster.erasures(), [(true, ErasureState::Complete)]);
}

#[test]
fn an_erasure_is_not_complete_while_the_last_key_is_stored() {
    let mut cluster = Cluster::with_encrypted_volume();
    let job = cluster.new_key().expect("begun");
    cluster.finish_move(job);
    cluster.rotate(2);
    cluster.store(cluster.v().id, Some(1), wrapped(2, 1));
    cluster.ask(E::MasterKeyDestroy { version: 1 }.into()).expect("it wraps nothing");
    cluster.ask(E::MasterKeyDestroyed { version: 1 }.into()).expect("begun");
    assert_eq!(cluster.erasures(), [(false, ErasureState::Complete)]);
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    cluster.clone_one("v@s", "c").expect("cloned");
    cluster.delete_all_of("v").expect("deleted");
    cluster.pass_all_barriers();
    cluster.delete_all_of("c").expect("deleted");
    // The clone goes, and its parent then waits for a barrier of its own.
    cluster.pass_barriers();
    assert_eq!(cluster.state.keys_of_version(2).count(), 1);
    assert_eq!(cluster.erasures(), [(true, ErasureState::Pending(2))]);
}

#[test]
fn a_full_list_drops_an_erasure_of_the_oldest_version_whatever_the_clock_said() {
    let mut cluster = Cluster::with_encrypted_volume();
    cluster.create_keys();
    cluster.rotate(2);
    for first_id in (100..10_100).map(VolumeId) {
        let (name, state, peers) = (name("old"), ErasureState::Pending(1), Default::default());
        let erasure = Erasure { first_id, identity: None, name, at: u64::MAX, is_deleted: true, state, peers };
        cluster.state.keys.insert_erasure(erasure);
    }
    cluster.delete_all_of("v").expect("deleted");
    cluster.pass_all_barriers();
    let erasures = cluster.erasures();
    assert_eq!((erasures.len(), erasures[0]), (10_000, (true, ErasureState::Pending(2))));
}

#[test]
fn a_volume_whose_encryption_was_cancelled_is_not_listed_as_deleted() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.rotate(1);
    let job = cluster.new_key().expect("begun");
    cluster.create_keys();
    assert_eq!(cluster.erasures(), []);
    cluster.ask(ControlRequest::JobCancel { job }).expect("cancelled");
    cluster.pass_all_barriers();
    assert_eq!(cluster.erasures(), [(false, ErasureState::Pending(1))]);
}

#[test]
fn a_restore_from_before_the_key_never_gives_written_data_another_one() {
    for is_written in [false, true] {
        let backup = Cluster::with_encrypted_volume();
        let mut copy = PgSurvey::default();
        let chunk = ChunkId { layer: backup.v().layers[0], index: ChunkIndex(0) };
        copy.committed.extend(is_written.then_some((chunk, Version::NONE)));
        let pgs = [(PgId { pool: PoolId(1), index: 0 }, copy)].into();
        let survey = Survey { cluster: ClusterId(7), osd: OsdId(1), pgs, ..Survey::default() };
        let (state, findings) = backup.state.restored(&[survey], 1_800_000_000).expect("restored");
        assert_eq!(findings.contains(&Finding::KeyLost(name("v"))), is_written);
        assert!(state.is_restored());
        let mut restored = Cluster { state };
        restored.store(VolumeId(1), None, wrapped(1, 1));
        assert_eq!(restored.key(VolumeId(1)).is_err(), is_written);
    }
}

#[test]
fn a_version_that_the_state_knows_is_not_destroyed_as_forgotten() {
    let mut cluster = Cluster::with_encrypted_volume();
    assert!(!cluster.state.is_restored());
    assert!(refusal(cluster.ask(E::ForgottenKeyDestroy { name: "key-1".into() }.into())).contains("but version 1"));
    cluster.ask(E::ForgottenKeyDestroy { name: "key-2".into() }.into()).expect("unknown");
}

#[test]
fn stored_names_are_golden() {
    let mut cluster = Cluster::with_encrypted_volume();
    cluster.create_keys();
    let record = serde_json::to_value(&cluster.state.backing(VolumeId(1)).key).expect("encodes");
    assert_eq!(record, serde_json::json!({"w": {"v": 1, "b": [1]}}));
    let master = serde_json::json!({
        "version": 1, "store": "File", "name": "key-1", "probe": [], "created_at": 0, "is_backed_up": false, "state": "Live",
    });
    let masters = serde_json::to_value(cluster.state.keys.master_keys()).expect("encodes");
    assert_eq!(masters, serde_json::json!({"versions": [master], "rewrapped_at": null}));
}

#[test]
fn encrypting_a_clone_wipes_its_deleted_ancestors_once_no_other_clone_needs_them() {
    for has_sibling in [false, true] {
        let mut cluster = Cluster::with_pool(1, 1);
        cluster.rotate(1);
        cluster.volume("first", 1 << 20).expect("made");
        for (parent, clone) in [("first", "second"), ("second", "v")] {
            cluster.snapshot(parent, "s").expect("taken");
            cluster.pass_barriers();
            cluster.clone_one(&format!("{parent}@s"), clone).expect("cloned");
            if has_sibling && clone == "v" {
                cluster.clone_one("second@s", "sibling").expect("cloned");
            }
            cluster.delete_all_of(parent).expect("deleted");
        }
        let job = cluster.new_key().expect("begun");
        cluster.finish_move(job);
        let ancestors = if has_sibling { WipeState::Kept } else { WipeState::Wiping };
        assert_eq!(cluster.wipe_states(), [WipeState::Wiping, ancestors, ancestors]);
    }
}

#[test]
fn a_restore_from_before_a_rekey_has_the_data_only_if_it_has_the_new_key() {
    let mut cluster = Cluster::with_encrypted_volume();
    cluster.create_keys();
    let (before, mut survey) =
        (cluster.state.clone(), Survey { cluster: ClusterId(7), osd: OsdId(1), ..Survey::default() });
    let job = cluster.new_key().expect("begun");
    cluster.create_keys();
    let during = cluster.state.clone();
    cluster.store_barriers(&mut survey);
    cluster.copy_layers_into(job, 2, &mut survey);
    let chunk = ChunkId { layer: cluster.v().layers[0], index: ChunkIndex(0) };
    survey.pgs.values_mut().for_each(|copy| _ = copy.committed.insert(chunk, Version::NONE));
    for (backup, has_key) in [(before, false), (during, true)] {
        cluster.command(Command::BackupCovers(backup.present_coverage())).expect("noted");
        assert_eq!(cluster.state.uncovered_volumes().count(), usize::from(!has_key));
        let (state, findings) = backup.restored(std::slice::from_ref(&survey), 1_800_000_000).expect("restored");
        assert_eq!(findings, [if has_key { Finding::Rebuilt(name("v")) } else { Finding::KeyLost(name("v")) }]);
        let restored = Cluster { state };
        assert_eq!((restored.v().layers, restored.key(restored.v().id).is_ok()), (cluster.v().layers, has_key));
    }
}
