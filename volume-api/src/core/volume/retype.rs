//! Giving volumes another type: where they are if that pool is good for it, else by moving them (migrate.rs).

use super::encryption::must_stay_as_it_is;
use super::migrate::migrate_for;
use super::{Status, Volume, visible};
use crate::core::scheduler::{self, Pool};
use crate::core::task::Work;
use crate::core::volume_type::{self, VolumeType};
use crate::core::{Caller, Document, Draft, Fault, Snapshot, qos, quota, replication};
use ashlar_types::control::{ControlRequest, Provision};
use uuid::Uuid;

/// What comes of a volume that is to be somewhere, or as something, else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placing {
    /// Or it has begun.
    Done,
    /// None that it may go to is good for it, so it stays what it is.
    NoPool,
}

/// `may_move`: to another pool, if it has to for its new type. `task`: for what takes longer.
pub fn retype(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    new_type: &str,
    pools: &[Pool],
    may_move: bool,
    task: Uuid,
) -> Result<Placing, Fault> {
    let state = draft.state();
    let volume = visible(state, caller, id)?;
    let new_type = volume_type::of_name_or_id(state, caller, new_type)?;
    let old_type = volume_type::of_volume(state, volume);
    check(volume, old_type.map(|old| &**old), new_type)?;
    replication::check_type(state, new_type, Some(&volume.cluster_name))?;
    let front_end = |of: &VolumeType| qos::for_hosts(state, of).map(|specs| &specs.id);
    if volume.status == Status::InUse && old_type.and_then(|old| front_end(old)) != front_end(new_type) {
        return Err(Fault::bad_request(
            "Invalid volume: The new type has different front-end QoS specs, which a host applies only when it \
             attaches the volume. Detach the volume first.",
        ));
    }
    let can_stay = scheduler::can_stay(state, pools, &volume.pool, new_type)
        && !scheduler::is_too_unsafe_for(pools, &volume.pool, old_type.map(|old| &**old), new_type);
    // Encrypting a volume copies its data, as a migration does, even if it stays in its pool.
    if !can_stay || (volume_type::encrypts(new_type) && !volume.encrypts) {
        let own = pools.iter().find(|pool| can_stay && pool.name.as_str() == volume.pool);
        let pools = own.map_or(pools, std::slice::from_ref);
        return if may_move { migrate_for(draft, volume, new_type, pools, task) } else { Ok(Placing::NoPool) };
    }
    let mut next = (**volume).clone();
    if let Some(pool) = pools.iter().find(|pool| pool.name.as_str() == volume.pool) {
        next.availability_zone = pool.zone_after(new_type, &volume.availability_zone);
    }
    next.volume_type_id = Some(new_type.id.clone());
    next.is_multiattach = new_type.is_multiattach();
    next.updated_at = Some(draft.now());
    quota::admit_type(draft, &volume.project_id, &next.uses())?;
    if volume_type::provision(new_type) != old_type.map_or(Provision::Thin, |old| volume_type::provision(old)) {
        let provision = volume_type::provision_at_first(new_type);
        draft.command(ControlRequest::VolumeSet { name: volume.cluster_name.clone(), provision });
        if provision != Provision::Thin {
            next.status = Status::Retyping;
            let old_type = volume.volume_type_id.clone();
            draft.begin(task, Work::VolumeRetype { volume: id.to_owned(), old_type });
        }
    }
    put(draft, &next);
    Ok(Placing::Done)
}

fn check(volume: &Volume, old_type: Option<&VolumeType>, new_type: &VolumeType) -> Result<(), Fault> {
    volume_type::check_volume_size(new_type, volume.size)?;
    volume_type::check_sector_size(old_type, new_type)?;
    must_stay_as_it_is(old_type, new_type)?;
    if volume.is_multiattach != new_type.is_multiattach() && volume.status != Status::Available {
        return Err(Fault::bad_request(format!(
            "Invalid volume_type passed, retypes affecting multiattach are only allowed on available volumes, the specified volume however currently has a status of: {}.",
            volume.status.word()
        )));
    }
    let is_ready = matches!(volume.status, Status::Available | Status::InUse)
        && volume.is_placed()
        && volume.group_id.is_none()
        && !volume.is_migrating()
        && volume.volume_type_id.as_ref() != Some(&new_type.id);
    match is_ready {
        true => Ok(()),
        false => Err(Fault::bad_request(
            "Invalid volume: Retype needs volume to be in available or in-use state, not be part of an active migration or a group, and requested type has to be different that the one from the volume.",
        )),
    }
}

/// Its snapshots count in the quotas of its type.
pub fn put(draft: &mut Draft<'_>, volume: &Volume) {
    for snapshot in draft.state().of_parent::<Snapshot>(&volume.id) {
        draft.put(&Snapshot { volume_type_id: volume.volume_type_id.clone(), ..(**snapshot).clone() });
    }
    draft.put(volume);
}
