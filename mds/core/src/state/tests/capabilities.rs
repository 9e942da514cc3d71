//! Y1, Y2: keys, and the grants that they sign.

use super::*;
use ashlar_types::capability::{KeyRing, Secret};
use ashlar_types::{KeyNumber, SnapshotId};

fn with_keys() -> (Cluster, KeyRing) {
    let [previous, current, next] = [201, 202, 203].map(|byte| Secret([byte; 32]));
    let keys = KeyRing { number: KeyNumber(1), previous, current, next };
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.command(Command::KeysRotate(keys.clone())).expect("never refused");
    (cluster, keys)
}

#[test]
fn a_rotation_that_was_overtaken_changes_nothing() {
    let (mut cluster, keys) = with_keys();
    let [first, second] = [4, 5].map(|byte| keys.rotated(Secret([byte; 32])));
    for keys in [first.clone(), second, keys] {
        cluster.command(Command::KeysRotate(keys)).expect("never refused");
    }
    assert_eq!(cluster.ask(ControlRequest::CapabilityKeys), Ok(ControlReply::CapabilityKeys(first)));
    assert_eq!(ClusterState::decode(&cluster.state.encode()), Ok(cluster.state));
}

#[test]
fn keys_are_in_no_view_no_grant_and_no_debug_text() {
    let (mut cluster, keys) = with_keys();
    cluster.attach("g", AttachMode::Exclusive).expect("attached");
    let grant = cluster.open("g", 1).expect("opened");
    assert!(grant.capability.is_some());
    let told = postcard::to_vec(&(cluster.state.view_since(Revision(0)), grant)).expect("encoded");
    let text = format!("{:?}", cluster.state);
    for key in [keys.previous.0, keys.current.0, keys.next.0] {
        assert!(!told.windows(32).any(|bytes| bytes == key) && !text.contains(&format!("{key:?}")));
    }
}

#[test]
fn who_only_looks_is_granted_no_data() {
    let (mut cluster, _) = with_keys();
    let mut ask = |volume, snapshot| cluster.ask(ControlRequest::LayersGrant { volume: VolumeId(volume), snapshot });
    let Ok(ControlReply::Opened(grant)) = ask(1, None) else { panic!("not granted") };
    assert!(grant.read_only && grant.capability.is_some_and(|capability| capability.layers_only));
    assert!(matches!(ask(2, None), Err(ControlError::NotFound { .. })));
    assert!(matches!(ask(1, Some(SnapshotId(1))), Err(ControlError::NotFound { .. })));
}
