//! Moving volumes to another pool, in use or not. The cluster does it (docs/decisions/073-migration.md); the volume's pool and type change in the very
//! change that asks for it.

use super::retype::{self, Placing};
use super::{Status, Volume, bytes, fill, fill_if_eager, visible};
use crate::core::attachment::{self, Attachment};
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::scheduler::{self, Hints, Pool, Wish};
use crate::core::task::{Task, Work};
use crate::core::volume_type::{self, VolumeType};
use crate::core::{Caller, Document, Draft, Fault, Snapshot, quota, replication, service};
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

const MIGRATING: &str = "migrating";
const SUCCESS: &str = "success";
const ERROR: &str = "error";

/// Where a volume goes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    pub pool: Name,
    /// By id: what the volume becomes with it. `None`: it keeps its type.
    pub volume_type: Option<String>,
    pub zone: String,
}

impl Destination {
    /// Whether the volume's record has this pool and type. A report from the cluster changes the pool alone.
    pub fn is_recorded_in(&self, volume: &Volume) -> bool {
        volume.pool == self.pool.as_str() && (self.volume_type.is_none() || self.volume_type == volume.volume_type_id)
    }
}

/// To a pool that an administrator names. It keeps its type, which that pool must be good for.
pub fn migrate(draft: &mut Draft<'_>, caller: &Caller, id: &str, pool: &Pool, task: Uuid) -> Result<Placing, Fault> {
    let state = draft.state();
    let volume = visible(state, caller, id)?;
    let backend = service::backend(pool.name.as_str());
    if service::is_disabled(state, &backend) {
        return Err(Fault::bad_request(format!("Invalid host: No available service named '{backend}'")));
    }
    replication::check_not_replicated(state, volume, "migrated")?;
    let is_ready = matches!(volume.status, Status::Available | Status::InUse)
        && volume.is_placed()
        && !volume.is_migrating()
        && volume.group_id.is_none()
        && volume.pool != pool.name.as_str()
        && state.of_parent::<Snapshot>(id).next().is_none();
    if !is_ready {
        return Err(Fault::bad_request(format!(
            "Invalid volume: Volume {id} status must be available or in-use, must not be migrating, have snapshots, be replicated, be part of a group and destination host/cluster must be different than the current one"
        )));
    }
    let volume_type = volume_type::of_volume(state, volume).map_or_else(|| state.find(volume_type::DEFAULT_ID), Ok)?;
    let wish = Wish { volume_type, size: bytes(volume.size)?, hints: &Hints::default(), zone: None };
    if scheduler::choose(state, std::slice::from_ref(pool), &wish).is_none() {
        let migration_status = Some(ERROR.to_owned());
        draft.put(&Volume { migration_status, updated_at: Some(draft.now()), ..(**volume).clone() });
        return Ok(Placing::NoPool);
    }
    begin(draft, volume, pool, pool.zone_after(volume_type, &volume.availability_zone), None, task);
    Ok(Placing::Done)
}

/// To the best of the pools that are good for its new type.
pub(super) fn migrate_for(
    draft: &mut Draft<'_>,
    volume: &Volume,
    new_type: &VolumeType,
    pools: &[Pool],
    task: Uuid,
) -> Result<Placing, Fault> {
    let state = draft.state();
    let wish = Wish { volume_type: new_type, size: bytes(volume.size)?, hints: &Hints::default(), zone: None };
    let in_its_zone = scheduler::choose(state, pools, &Wish { zone: Some(&volume.availability_zone), ..wish });
    let Some(pool) = in_its_zone.or_else(|| scheduler::choose(state, pools, &wish)) else { return Ok(Placing::NoPool) };
    replication::check_not_replicated(state, volume, "moved to the pool of its new type")?;
    let retyped = Volume { volume_type_id: Some(new_type.id.clone()), ..volume.clone() };
    quota::admit_type(draft, &volume.project_id, &retyped.uses())?;
    begin(draft, volume, pool, pool.zone_after(new_type, &volume.availability_zone), Some(new_type), task);
    Ok(Placing::Done)
}

fn begin(draft: &mut Draft<'_>, volume: &Volume, pool: &Pool, zone: String, new_type: Option<&VolumeType>, task: Uuid) {
    let volume_type = new_type.map(|new_type| new_type.id.clone());
    let to = Destination { pool: pool.name.clone(), zone, volume_type };
    draft.put(&Volume {
        status: if new_type.is_some() { Status::Retyping } else { volume.status },
        migration_status: Some(MIGRATING.to_owned()),
        updated_at: Some(draft.now()),
        ..volume.clone()
    });
    draft.begin(task, Work::VolumeMove { volume: volume.id.clone(), to });
}

/// Asks the cluster to move the volume. Asked again, the cluster answers with the job that it has.
pub fn leave(draft: &mut Draft<'_>, id: &str, to: &Destination) -> Result<(), Fault> {
    let volume = draft.find::<Volume>(id)?;
    let new_type = to.volume_type.as_ref().map(|new_type| draft.find::<VolumeType>(new_type)).transpose()?;
    if !to.is_recorded_in(volume) {
        let mut next = Volume {
            pool: to.pool.to_string(),
            availability_zone: to.zone.clone(),
            updated_at: Some(draft.now()),
            ..volume.clone()
        };
        if let Some(new_type) = new_type.filter(|_| to.volume_type != volume.volume_type_id) {
            next.former_type_id = next.volume_type_id.replace(new_type.id.clone());
            next.is_multiattach = new_type.is_multiattach();
            next.encrypts |= volume_type::encrypts(new_type);
            quota::admit_type(draft, &volume.project_id, &next.uses())?;
        }
        retype::put(draft, &next);
    }
    let provision = new_type.map(volume_type::provision_at_first);
    let (name, pool) = (volume.cluster_name.clone(), to.pool.clone());
    let encrypts = new_type.is_some_and(volume_type::encrypts);
    draft.command(ControlRequest::VolumeMigrate { name, pool, provision, rate: None }.encrypted_if(encrypts));
    Ok(())
}

/// The cluster has the volume in its new pool, and its data follow. `filling`: the id of the task that waits for them.
pub fn change_over(draft: &mut Draft<'_>, id: &str, to: &Destination, filling: Uuid) {
    let Some(volume) = draft.state().get::<Volume>(id) else { return };
    let mut next = released(draft, volume);
    if to.volume_type.is_some() {
        // Clients take the new type for the end of it.
        next.migration_status = Some(SUCCESS.to_owned());
    }
    draft.put(&next);
    fill(draft, &next, filling);
}

/// With the status that its attachments give it, unless somebody has said something else meanwhile.
fn released(draft: &Draft<'_>, volume: &Volume) -> Volume {
    let attachments = draft.state().of_parent::<Attachment>(&volume.id);
    let status = match volume.status {
        Status::Retyping => attachment::status_of(attachments.map(|one| one.status)),
        other => other,
    };
    Volume { status, former_type_id: None, updated_at: Some(draft.now()), ..volume.clone() }
}

/// Nothing of it is in the old pool any more.
pub fn arrive(draft: &mut Draft<'_>, volume: &Volume) {
    let moves = |task: &Arc<Task>| matches!(&task.work, Work::VolumeMove { volume: id, .. } if *id == volume.id);
    // A task that has filled it for another reason may end before it has left.
    if volume.migration_status.as_deref() == Some(MIGRATING) && !draft.state().all::<Task>().any(moves) {
        let migration_status = Some(SUCCESS.to_owned());
        draft.put(&Volume { migration_status, updated_at: Some(draft.now()), ..volume.clone() });
    }
}

/// It has not become what was asked for. `pool`: where the cluster has it. `next`: the id of the message that says so, and of a task.
pub fn fail(draft: &mut Draft<'_>, id: &str, pool: Option<&Name>, next: Uuid) {
    let Some(volume) = draft.state().get::<Volume>(id) else { return };
    let pool = pool.map_or_else(|| volume.pool.clone(), Name::to_string);
    draft.put(&Volume { pool, migration_status: Some(ERROR.to_owned()), ..released(draft, volume) });
    let to = To { project: &volume.project_id, request: "" };
    message::add(draft, next, to, (Action::PLACE_VOLUME, Detail::CREATE_FAILED), (Subject::Volume, id));
    fill_if_eager(draft, volume, next);
}
