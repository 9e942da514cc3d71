//! Moving volumes to another pool. A clone there takes the place of the volume, in one change with the end of the old one. What the clone still reads
//! from the old pool a job of the cluster copies, whoever uses the volume meanwhile.
//! M1: from the request until that change nobody gets the volume, so nothing is written to it that the clone lacks.
//! M2: as long as there is a task `VolumeMigrate` or `VolumeStay` of it, the volume is the old one.

use super::retype::Placing;
use super::{InCluster, Status, Volume, bytes, fill, fill_if_eager, visible};
use crate::core::attachment::Attachment;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::scheduler::{self, Hints, Pool, Wish};
use crate::core::task::{Task, Work};
use crate::core::volume_type::{self, VolumeType};
use crate::core::{Caller, Document, Draft, Fault, Snapshot, State, quota, service};
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const MIGRATING: &str = "migrating";
const SUCCESS: &str = "success";
const ERROR: &str = "error";

/// What takes the place of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    /// In the cluster. The snapshot from which it is made has the same name.
    pub name: Name,
    pub pool: Name,
    /// By id: what the volume becomes with it. `None`: it keeps its type.
    pub volume_type: Option<String>,
    /// `None`: begun by a program that knew one zone only.
    #[serde(default)]
    pub zone: Option<String>,
}

impl Successor {
    /// Of the volume, until it has taken its place.
    fn status(&self) -> Status {
        if self.volume_type.is_some() { Status::Retyping } else { Status::Maintenance }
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
    must_be_unused(state, volume)?;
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
    if state.of_parent::<Snapshot>(&volume.id).next().is_some() {
        return Err(Fault::bad_request(format!(
            "Invalid volume: Volume {} has snapshots, and its new type needs it to move to another pool.",
            volume.id
        )));
    }
    must_be_unused(state, volume)?;
    let retyped = Volume { volume_type_id: Some(new_type.id.clone()), ..volume.clone() };
    quota::admit_type(draft, &volume.project_id, &retyped.uses())?;
    begin(draft, volume, pool, pool.zone_after(new_type, &volume.availability_zone), Some(new_type), task);
    Ok(Placing::Done)
}

/// M1. A host that has it would go on with the old one.
fn must_be_unused(state: &State, volume: &Volume) -> Result<(), Fault> {
    if is_changing_over(state, &volume.id) {
        return Err(Fault::bad_request(format!("Invalid volume: Volume {} is moving already.", volume.id)));
    }
    if volume.status == Status::Available && state.of_parent::<Attachment>(&volume.id).next().is_none() {
        return Ok(());
    }
    Err(Fault::bad_request(format!(
        "Invalid volume: Volume {} is attached. It can move to another pool while nobody uses it.",
        volume.id
    )))
}

fn begin(draft: &mut Draft<'_>, volume: &Volume, pool: &Pool, zone: String, new_type: Option<&VolumeType>, task: Uuid) {
    let successor = Successor {
        name: Name::new(&format!("volume-{task}")).expect("a UUID is letters, digits and '-'"),
        pool: pool.name.clone(),
        zone: Some(zone),
        volume_type: new_type.map(|new_type| new_type.id.clone()),
    };
    draft.put(&Volume {
        status: successor.status(),
        migration_status: Some(MIGRATING.to_owned()),
        updated_at: Some(draft.now()),
        ..volume.clone()
    });
    draft.begin(task, Work::VolumeMigrate { volume: volume.id.clone(), successor });
}

/// M2: whether the cluster's volume is about to be replaced.
pub(in crate::core) fn is_changing_over(state: &State, id: &str) -> bool {
    state.all::<Task>().any(|task| match &task.work {
        Work::VolumeMigrate { volume, .. } | Work::VolumeStay { volume, .. } => volume == id,
        _ => false,
    })
}

/// The successor is there, and takes the place of the volume. The caller ends his task with it. `filling`: the id of the task that follows.
pub fn change_over(
    draft: &mut Draft<'_>,
    id: &str,
    successor: &Successor,
    there: InCluster,
    filling: Uuid,
) -> Result<(), Fault> {
    let volume = draft.find::<Volume>(id)?;
    if volume.status != successor.status() {
        // Since then it may have been written to.
        return Err(Fault::conflict(format!("an administrator has said that it is {}", volume.status.word())));
    }
    let mut next = Volume {
        status: Status::Available,
        cluster_name: successor.name.clone(),
        pool: successor.pool.to_string(),
        availability_zone: successor.zone.as_ref().unwrap_or(&volume.availability_zone).clone(),
        updated_at: Some(draft.now()),
        ..volume.clone()
    };
    if let Some(new_type) = &successor.volume_type {
        let new_type = draft.find::<VolumeType>(new_type)?;
        next.volume_type_id = Some(new_type.id.clone());
        next.is_multiattach = new_type.is_multiattach();
        // Clients take the new type for the end of it.
        next.migration_status = Some(SUCCESS.to_owned());
        quota::admit_type(draft, &volume.project_id, &next.uses())?;
    }
    if there == InCluster::Yes {
        // Refused if the cluster has snapshots of it that the API doesn't know.
        draft.command(ControlRequest::VolumeDelete { name: volume.cluster_name.clone(), with_snapshots: false });
    }
    draft.put(&next);
    fill(draft, &next, filling);
    Ok(())
}

/// Nothing of it is in the old pool any more.
pub fn arrive(draft: &mut Draft<'_>, volume: &Volume) {
    if volume.migration_status.as_deref() == Some(MIGRATING) {
        let migration_status = Some(SUCCESS.to_owned());
        draft.put(&Volume { migration_status, updated_at: Some(draft.now()), ..volume.clone() });
    }
}

/// It is what it was, and nothing is left of its successor. `next`: the id of the message that says so, and of a task.
pub fn stay(draft: &mut Draft<'_>, id: &str, successor: &Successor, next: Uuid) {
    let Some(volume) = draft.state().get::<Volume>(id) else { return };
    let status = if volume.status == successor.status() { Status::Available } else { volume.status };
    let migration_status = Some(ERROR.to_owned());
    draft.put(&Volume { status, migration_status, updated_at: Some(draft.now()), ..(**volume).clone() });
    let to = To { project: &volume.project_id, request: "" };
    message::add(draft, next, to, (Action::PLACE_VOLUME, Detail::CREATE_FAILED), (Subject::Volume, id));
    fill_if_eager(draft, volume, next);
}
