//! Deleting volumes. One is gone at once for its project, and goes to its pool's bin; only one that is just
//! being copied stays until the copy is done, a replicated one until its mirror has ended, and a connected one until its hosts are fenced.

use super::{Status, Volume, is_copied, keyring, visible};
use crate::core::attachment::{self, Attachment};
use crate::core::task::Work;
use crate::core::transfer::Transfer;
use crate::core::{Caller, Draft, Fault, Snapshot, State, image_volume, replication, report, service, snapshot};
use ashlar_types::control::{ControlError, ControlRequest};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delete {
    /// With its snapshots.
    pub cascade: bool,
    /// Whatever its status is.
    pub force: bool,
    /// Bypassing the bin.
    pub permanent: bool,
}

/// Whether the cluster has what a document stands for. Somebody may have deleted it there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InCluster {
    Yes,
    /// A volume, and snapshots of it that the API doesn't know. Whoever made them may still want them: they stay in the bin with it.
    WithSnapshots,
    No,
}

/// One attempt to delete a volume in the cluster. Only the cluster knows which way applies, and it refuses the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removal {
    pub there: InCluster,
    /// Whether the volume goes to its pool's bin, from which it can return to its project. That needs level 8.
    pub to_bin: bool,
    /// The tenant wants it gone for good. The snapshots of others still keep it in the bin.
    pub permanent: bool,
}

impl Removal {
    /// How else to delete a volume that the cluster has refused to delete so.
    pub fn after(self, refusal: &ControlError) -> Option<Removal> {
        use InCluster::{No, WithSnapshots, Yes};
        match (self.there, refusal) {
            (Yes, ControlError::WrongState(_)) => Some(Removal { there: WithSnapshots, ..self }),
            (Yes | WithSnapshots, ControlError::NotFound { .. }) => Some(Removal { there: No, ..self }),
            // The pool does not keep it, or there is no room for its records.
            (Yes | WithSnapshots, ControlError::Limit(_)) if self.to_bin => Some(Removal { to_bin: false, ..self }),
            _ => None,
        }
    }
}

/// `task`: for the waiting, if there is any.
pub fn delete(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    how: Delete,
    removal: Removal,
    task: Uuid,
) -> Result<(), Fault> {
    let volume = visible(draft.state(), caller, id)?;
    service::must_not_be_frozen(draft.state(), &volume.pool)?;
    replication::check_removable(draft.state(), volume, |_| false)?;
    check(draft.state(), caller, volume, how)?;
    let is_connected = attachment::is_used(draft.state(), id);
    // The task first deletes the snapshot that the clones of an image share.
    let holds_image = volume.is_placed() && image_volume::snapshot_name(volume).is_some();
    if is_connected || holds_image || is_copied(draft.state(), id) || replication::is_replicated(draft.state(), volume)
    {
        end_connections(draft, volume, removal.there);
        draft.put(&Volume { status: Status::Deleting, updated_at: Some(draft.now()), ..(**volume).clone() });
        draft.begin(task, Work::VolumeRemove { volume: id.to_owned(), cascade: how.cascade, permanent: how.permanent });
    } else {
        remove(draft, volume, how.cascade, removal);
    }
    Ok(())
}

pub(in crate::core) fn check(state: &State, caller: &Caller, volume: &Volume, how: Delete) -> Result<(), Fault> {
    let snapshots: Vec<&Arc<Snapshot>> = state.of_parent::<Snapshot>(&volume.id).collect();
    let may_go = |snapshot: &&Arc<Snapshot>| {
        let is_ready = how.force || snapshot.status.is_deletable();
        is_ready && snapshot.group_snapshot_id.is_none() && caller.sees(&snapshot.project_id)
    };
    // A volume that no pool has taken holds no data, whatever its status and its group.
    let is_ready = how.force || volume.status.is_deletable() || !volume.is_placed();
    let is_free = !attachment::prevents_deletion(state, volume) && (volume.group_id.is_none() || !volume.is_placed());
    let is_alone = if how.cascade { snapshots.iter().all(may_go) } else { snapshots.is_empty() };
    if is_ready && is_free && is_alone {
        return Ok(());
    }
    let status = "status must be available or error or error_restoring or error_extending or error_managing and";
    Err(Fault::bad_request(format!(
        "Invalid volume: Volume {} must not be migrating, attached, belong to a group, have snapshots, awaiting a transfer, or be disassociated from snapshots after volume transfer.",
        if how.force { "" } else { status }
    )))
}

/// Ends the bare connections of a volume that is being deleted, which starts to fence their hosts.
pub fn end_connections(draft: &mut Draft<'_>, volume: &Volume, there: InCluster) {
    if attachment::is_used(draft.state(), &volume.id) && !attachment::prevents_deletion(draft.state(), volume) {
        attachment::remove_all(draft, volume, there);
    }
}

/// The caller has checked that it may go.
pub fn remove(draft: &mut Draft<'_>, volume: &Volume, cascade: bool, Removal { there, to_bin, permanent }: Removal) {
    let to_bin = to_bin && (!permanent || there == InCluster::WithSnapshots);
    let (name, at) = (volume.cluster_name.clone(), draft.now().unix());
    let command = match there {
        InCluster::Yes if !volume.is_placed() => return forget(draft, volume),
        InCluster::Yes if to_bin => ControlRequest::VolumeToBin { name, with_snapshots: cascade, retention: None, at },
        InCluster::Yes => ControlRequest::VolumeDelete { name, with_snapshots: cascade },
        InCluster::WithSnapshots => ControlRequest::clean_up_to_bin(name, at),
        InCluster::No => return forget(draft, volume),
    };
    draft.command(command);
    if to_bin { report::put_in_bin(draft, volume) } else { forget(draft, volume) }
}

/// The documents of it and of what belongs to it.
pub(in crate::core) fn forget(draft: &mut Draft<'_>, volume: &Volume) {
    let state = draft.state();
    state.of_parent::<Snapshot>(&volume.id).for_each(|snapshot| snapshot::forget(draft, snapshot));
    state.of_parent::<Transfer>(&volume.id).for_each(|transfer| draft.delete::<Transfer>(&transfer.id));
    state.of_parent::<Attachment>(&volume.id).for_each(|attachment| draft.delete::<Attachment>(&attachment.id));
    volume.encryption_key_id.iter().for_each(|key| keyring::forget(draft, &volume.id, key));
    draft.delete::<Volume>(&volume.id);
}
