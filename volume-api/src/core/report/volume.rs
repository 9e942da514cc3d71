//! Updates or removes the records of one volume and its snapshots.

use super::{Binned, Full, bin, check_room};
use crate::core::compute::{self, Event};
use crate::core::group_snapshot::GroupSnapshot;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::scheduler::Pool;
use crate::core::task::{Task, Work};
use crate::core::volume::{self, Status};
use crate::core::{Draft, Snapshot, State, Volume, group, snapshot, volume_type};
use ashlar_types::Name;
use ashlar_types::owner::VolumeFacts;
use uuid::Uuid;

/// Makes the records match the cluster, restoring them from the bin if necessary.
pub(super) fn update(
    draft: &mut Draft<'_>,
    id: &str,
    facts: &VolumeFacts,
    pools: &[Pool],
    compute_task: Option<Uuid>,
) -> Result<(), Full> {
    let state = draft.state();
    let listed = state.get::<Volume>(id).map(|volume| &**volume);
    let restored = || bin::take_volume(draft, id).map(|volume| bin::restore_type(draft, volume));
    let Some(mut volume) = listed.cloned().or_else(restored) else { return Ok(()) };
    if facts.size > volume.size {
        compute::tell(draft, compute_task, Event::Extended, id, "");
    }
    // A new clone has the size of its parent until its task has extended it.
    volume.size = if volume.status == Status::Creating { volume.size.max(facts.size) } else { facts.size };
    if volume.cluster_name != facts.name {
        rename_in_tasks(draft, &volume, &facts.name);
        volume.cluster_name = facts.name.clone();
    }
    if volume.pool != facts.pool.as_str() {
        volume.pool = facts.pool.to_string();
        if let Some(zone) = pools.iter().find(|pool| pool.name == facts.pool).and_then(|to| zone_in(state, to, &volume))
        {
            volume.availability_zone = zone;
        }
    }
    if listed != Some(&volume) {
        draft.put(&Volume { updated_at: Some(draft.now()), ..volume });
    }
    for snapshot in state.of_parent::<Snapshot>(id) {
        check_room(draft)?;
        update_snapshot(draft, snapshot, facts);
    }
    for binned in state.of_parent::<Binned<Snapshot>>(id) {
        check_room(draft)?;
        let snapshot = bin::take_snapshot(draft, binned);
        draft.put(&snapshot);
        update_snapshot(draft, &snapshot, facts);
    }
    Ok(())
}

/// An operator may choose a pool that serves none of the zones that the volume's type allows. The volume is in that pool's zone all the same.
fn zone_in(state: &State, pool: &Pool, volume: &Volume) -> Option<String> {
    let before = &volume.availability_zone;
    let zone = volume_type::of_volume(state, volume).map_or_else(|| before.clone(), |of| pool.zone_after(of, before));
    if pool.zones.contains(&zone) { Some(zone) } else { pool.zones.first().cloned() }
}

fn rename_in_tasks(draft: &mut Draft<'_>, volume: &Volume, name: &Name) {
    let fill = |name: &Name| Work::VolumeFill { volume: volume.id.clone(), name: name.clone() };
    let outdated = fill(&volume.cluster_name);
    for task in draft.state().all::<Task>().filter(|task| task.work == outdated) {
        let mut task = (**task).clone();
        task.work = fill(name);
        draft.put(&task);
    }
}

fn update_snapshot(draft: &mut Draft<'_>, snapshot: &Snapshot, facts: &VolumeFacts) {
    match (facts.snapshots.get(&snapshot.id), snapshot.status) {
        (Some(name), _) if *name == snapshot.cluster_name => {}
        (Some(name), _) => draft.put(&Snapshot { cluster_name: name.clone(), ..snapshot.clone() }),
        // The record of a failure stays until the tenant deletes it.
        (None, snapshot::Status::Error) => {}
        (None, snapshot::Status::Creating) => {
            fail_group_snapshot(draft, snapshot);
            draft.put(&Snapshot { status: snapshot::Status::Error, updated_at: Some(draft.now()), ..snapshot.clone() });
        }
        (None, _) => remove_snapshot(draft, snapshot),
    }
}

fn remove_snapshot(draft: &mut Draft<'_>, snapshot: &Snapshot) {
    fail_group_snapshot(draft, snapshot);
    snapshot::forget(draft, snapshot);
}

/// A group snapshot that has lost a member no longer restores its group.
fn fail_group_snapshot(draft: &mut Draft<'_>, member: &Snapshot) {
    if let Some(whole) = member.group_snapshot_id.as_ref().and_then(|id| draft.state().get::<GroupSnapshot>(id)) {
        draft.put(&GroupSnapshot { status: group::Status::Error, updated_at: Some(draft.now()), ..(**whole).clone() });
    }
}

fn remove_snapshots(draft: &mut Draft<'_>, id: &str) -> Result<(), Full> {
    let state = draft.state();
    for snapshot in state.of_parent::<Snapshot>(id) {
        check_room(draft)?;
        remove_snapshot(draft, snapshot);
    }
    for binned in state.of_parent::<Binned<Snapshot>>(id) {
        check_room(draft)?;
        let snapshot = bin::take_snapshot(draft, binned);
        fail_group_snapshot(draft, &snapshot);
    }
    Ok(())
}

/// Removes the records of a volume that the cluster has deleted or purged from the bin.
pub(super) fn remove(draft: &mut Draft<'_>, id: &str) -> Result<(), Full> {
    let state = draft.state();
    remove_snapshots(draft, id)?;
    if let Some(volume) = bin::take_volume(draft, id) {
        volume::forget(draft, &volume);
    } else if let Some(volume) = state.get::<Volume>(id) {
        match creating_request(state, volume) {
            Some(request) => fail_creation(draft, volume, request),
            None => volume::forget(draft, volume),
        }
    }
    Ok(())
}

/// A missing volume may have been restored from the bin under another name. An encrypted one therefore stays, as an `error`, to keep its key.
pub(super) fn remove_missing(draft: &mut Draft<'_>, id: &str) -> Result<(), Full> {
    let Some(volume) = draft.state().get::<Volume>(id).filter(|volume| volume.encryption_key_id.is_some()) else {
        return remove(draft, id);
    };
    remove_snapshots(draft, id)?;
    draft.put(&Volume {
        status: Status::Error,
        pool: String::new(),
        updated_at: Some(draft.now()),
        ..(**volume).clone()
    });
    Ok(())
}

/// If the volume is still being created, returns the id of that request, or an empty id where it is not known.
pub(crate) fn creating_request<'a>(state: &'a State, volume: &Volume) -> Option<&'a str> {
    let of_task = state.all::<Task>().find_map(|task| match &task.work {
        Work::VolumeSettle { volume: id, request } if *id == volume.id => Some(request.as_str()),
        Work::ImageDownload { volume: id, asker, is_new: true, .. } if *id == volume.id => Some(asker.request.as_str()),
        Work::BackupRestore { volume: id, is_new: true, .. } if *id == volume.id => Some(""),
        _ => None,
    });
    of_task.or((volume.status == Status::Creating).then_some("")).filter(|_| volume.status != Status::Deleting)
}

/// The cluster also deletes a new volume whose space it cannot reserve. The client is polling, and expects `error`, not 404.
pub(crate) fn fail_creation(draft: &mut Draft<'_>, volume: &Volume, request: &str) {
    let status = if volume.status == Status::RestoringBackup { Status::ErrorRestoring } else { Status::Error };
    draft.put(&Volume { status, pool: String::new(), updated_at: Some(draft.now()), ..volume.clone() });
    let (id, to) = (Uuid::try_parse(&volume.id).unwrap_or_default(), To { project: &volume.project_id, request });
    message::add(draft, id, to, (Action::CREATE_VOLUME, Detail::CREATE_FAILED), (Subject::Volume, &volume.id));
}
