//! The snapshots in the cluster that backups are read from. A backup of a live volume takes its own, which no user sees. That of the newest is kept
//! where somebody makes incremental backups: the next one then reads only what has changed since (docs/decisions/044-incremental-backups.md).

use super::Backup;
use crate::core::volume::InCluster;
use crate::core::{Draft, State, Volume, volume_type};
use ashlar_types::control::{ControlRequest, Provision};
use ashlar_types::{Name, SnapshotId};
use std::cmp::Reverse;
use std::sync::Arc;

pub fn name(backup_id: &str) -> Name {
    Name::new(&format!("backup-{backup_id}")).expect("a UUID is letters, digits and '-'")
}

/// Whether a snapshot of a volume was taken for a backup of it.
pub fn is_taken_for(state: &State, volume_id: &str, snapshot: &Name) -> bool {
    let id = snapshot.as_str().strip_prefix("backup-").and_then(|id| state.get::<Backup>(id));
    id.is_some_and(|backup| backup.volume_id == volume_id) || ashlar_backup::is_base_snapshot(snapshot)
}

/// Whether a backup that has just become whole keeps its own snapshot.
pub fn keeps(state: &State, backup: &Backup) -> bool {
    let id = backup.id.as_str();
    backup.snapshot_id.is_none() && newest(state, &backup.volume_id, Some(id)) == Some(id)
}

/// Of the backups of the live volume, by id. `None` also where nobody would use its snapshot. `whole`: one that counts as available already.
fn newest<'a>(state: &'a State, volume_id: &'a str, whole: Option<&str>) -> Option<&'a str> {
    let volume = state.get::<Volume>(volume_id)?;
    // A volume with reserved space would need as much again for the snapshot.
    let is_thin = volume_type::of_volume(state, volume).is_none_or(|of| volume_type::provision(of) == Provision::Thin);
    let backups = || state.of_parent::<Backup>(volume_id);
    if !is_thin || !backups().any(|backup| backup.parent_id.is_some()) {
        return None;
    }
    let is_whole = |backup: &Backup| backup.status.is_whole() || Some(&*backup.id) == whole;
    let of_volume = backups().filter(|backup| backup.snapshot_id.is_none() && is_whole(backup));
    of_volume.max_by_key(|backup| backup.data_at).map(|backup| &*backup.id)
}

/// Which snapshots that were kept may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release<'a> {
    All,
    /// But for the one that the next incremental backup is compared with. `whole`: a backup that counts as available already.
    Unneeded {
        whole: Option<&'a str>,
    },
}

/// A backup whose own snapshot the cluster has, and may delete.
pub fn to_release<'a>(state: &'a State, volume_id: &'a str, release: Release<'_>) -> Option<&'a Arc<Backup>> {
    let needed = match release {
        Release::All => None,
        Release::Unneeded { whole } => newest(state, volume_id, whole),
    };
    let mut backups = state.of_parent::<Backup>(volume_id);
    backups.find(|backup| backup.snapshot_id.is_none() && backup.base.is_some() && Some(&*backup.id) != needed)
}

/// Deletes the own snapshot of a backup (B2).
pub fn release(draft: &mut Draft<'_>, backup: &Backup, there: InCluster) {
    if let Some(volume) = draft.state().get::<Volume>(&backup.volume_id).filter(|_| there == InCluster::Yes) {
        let (volume, name) = (volume.cluster_name.clone(), name(&backup.id));
        draft.command(ControlRequest::SnapshotDelete { volume, name });
    }
    draft.put(&Backup { base: None, ..backup.clone() });
}

/// What the other backups of the volume were read from, with their roots: the newest first.
pub fn earlier(state: &State, backup: &Backup) -> Vec<(SnapshotId, String)> {
    let others = state.of_parent::<Backup>(&backup.volume_id).filter(|other| other.status.is_whole());
    let mut others: Vec<&Arc<Backup>> = others.filter(|other| other.id != backup.id).collect();
    others.sort_by_key(|other| Reverse(other.data_at));
    others.into_iter().filter_map(|other| Some((other.base?, other.root.clone()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// A volume `v` with these backups, whole ones unless they say something else.
    fn state(backups: &[Value]) -> State {
        let mut state = State::new();
        let whole = json!({"project_id": "p", "user_id": "u", "volume_id": "v", "size": 1, "status": "available", "created_at": 0});
        let volume = json!({"id": "v", "cluster_name": "v", "pool": "default", "availability_zone": "nova"});
        let records = backups.iter().map(|backup| ("backup", backup)).chain([("volume", &volume)]);
        for (kind, fields) in records {
            let mut record = whole.as_object().expect("an object").clone();
            record.extend(fields.as_object().expect("an object").clone());
            let key = format!("{kind}/{}", fields["id"].as_str().expect("an id"));
            state.put(&key, Value::from(record).to_string().as_bytes()).expect("readable");
        }
        state
    }

    const UNNEEDED: Release<'_> = Release::Unneeded { whole: None };

    fn released<'a>(state: &'a State, release: Release<'_>) -> Option<&'a str> {
        to_release(state, "v", release).map(|backup| &*backup.id)
    }

    #[test]
    fn a_snapshot_is_kept_for_the_next_incremental_backup() {
        let first = json!({"id": "1", "data_at": 1, "base": 11, "root": "a"});
        let second = json!({"id": "2", "data_at": 2, "base": 12, "root": "b", "parent_id": "1"});
        let of_snapshot = json!({"id": "3", "data_at": 3, "base": 13, "root": "c", "snapshot_id": "s"});
        assert_eq!(
            released(&state(std::slice::from_ref(&first)), UNNEEDED),
            Some("1"),
            "nobody makes incremental ones"
        );
        let all = state(&[first, second.clone(), of_snapshot.clone()]);
        assert_eq!(released(&all, UNNEEDED), Some("1"));
        let without_first = state(&[second, of_snapshot]);
        assert_eq!(released(&without_first, UNNEEDED), None);
        assert_eq!(released(&without_first, Release::All), Some("2"), "the other one is a user's");
    }

    #[test]
    fn a_new_backup_keeps_its_snapshot_in_the_place_of_the_last_one() {
        let first = json!({"id": "1", "data_at": 1, "base": 11, "parent_id": "0"});
        let making = json!({"id": "2", "data_at": 2, "status": "creating"});
        let state = state(&[first, making]);
        let keeps = |id: &str| keeps(&state, state.get::<Backup>(id).expect("there"));
        assert!(keeps("2"));
        assert_eq!(released(&state, UNNEEDED), None, "not before it is whole");
        assert_eq!(released(&state, Release::Unneeded { whole: Some("2") }), Some("1"));
    }

    #[test]
    fn a_backup_is_compared_with_the_newest_whole_one() {
        let others = [
            json!({"id": "1", "data_at": 1, "base": 11, "root": "a"}),
            json!({"id": "2", "data_at": 5, "base": 12, "root": "b", "snapshot_id": "s"}),
            json!({"id": "3", "data_at": 3, "root": "c"}),
            json!({"id": "4", "data_at": 4, "base": 14, "root": "d", "status": "error"}),
            json!({"id": "5", "data_at": 6, "status": "creating"}),
        ];
        let state = state(&others);
        let new = state.get::<Backup>("5").expect("there");
        let expected = [(SnapshotId(12), "b".to_owned()), (SnapshotId(11), "a".to_owned())];
        assert_eq!(earlier(&state, new), expected);
    }
}
