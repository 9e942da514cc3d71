//! Deleting a group, alone or with its volumes.

use super::{Group, Status, invalid};
use crate::core::group_snapshot::GroupSnapshot;
use crate::core::task::Work;
use crate::core::volume::{self, Volume};
use crate::core::{Caller, Draft, Fault, Snapshot, State, attachment, replication, service};
use uuid::Uuid;

fn is_copied(state: &State, id: &str) -> bool {
    state.all::<Group>().any(|new| new.status == Status::Creating && new.source_group_id.as_deref() == Some(id))
}

/// An empty group is gone at once. Otherwise a task deletes its volumes, one by one, and then the group.
pub fn delete(draft: &mut Draft<'_>, caller: &Caller, id: &str, with_volumes: bool, task: Uuid) -> Result<(), Fault> {
    let state = draft.state();
    let group = state.visible::<Group>(caller, id)?;
    let refused = |why: String| Err(invalid(why));
    let is_settled = match group.status {
        Status::Available | Status::Error | Status::ErrorDeleting => true,
        Status::Creating | Status::Deleting => false,
        Status::Deleted | Status::Updating | Status::InUse => with_volumes,
    };
    // Also with its volumes: who fills it would go on meanwhile.
    if !is_settled {
        let status = group.status.word();
        return refused(format!("Group status must be available or error, but current status is: {status}"));
    }
    if state.of_parent::<GroupSnapshot>(id).next().is_some() {
        return refused("Group has existing snapshots.".to_owned());
    }
    let volumes: Vec<_> = group.volumes(state).collect();
    if volumes.is_empty() {
        draft.delete::<Group>(id);
        return Ok(());
    }
    if !with_volumes {
        return refused(format!(
            "Group {id} still contains volumes. The delete-volumes flag is required to delete it."
        ));
    }
    let is_idle = |volume: &Volume| {
        use volume::Status::{Attaching, Maintenance, Reserved};
        volume.status.is_deletable() || matches!(volume.status, Reserved | Attaching | Maintenance)
    };
    if volumes.iter().any(|volume| !is_idle(volume) || attachment::prevents_deletion(state, volume)) {
        return refused(format!("A volume in group {id} is in use. Need to detach it first."));
    }
    if volumes.iter().any(|volume| volume::is_copied(state, &volume.id)) || is_copied(state, id) {
        return refused(format!("Group {id} or one of its volumes is being copied."));
    }
    if volumes.iter().any(|volume| state.of_parent::<Snapshot>(&volume.id).next().is_some()) {
        return refused("Volume in group still has dependent snapshots.".to_owned());
    }
    volumes.iter().try_for_each(|volume| service::must_not_be_frozen(state, &volume.pool))?;
    for &volume in &volumes {
        replication::check_removable(state, volume, |name| volumes.iter().any(|other| other.cluster_name == *name))?;
        draft.put(&Volume { status: volume::Status::Deleting, updated_at: Some(draft.now()), ..(**volume).clone() });
    }
    draft.put(&Group { status: Status::Deleting, updated_at: Some(draft.now()), ..(**group).clone() });
    draft.begin(task, Work::GroupDelete { group: id.to_owned() });
    Ok(())
}
