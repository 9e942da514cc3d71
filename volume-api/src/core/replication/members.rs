//! Volumes that join a replicated group. A request only puts a volume into the group, and a later step adds it to the mirror.

use super::group::VOLUMES_MAX;
use super::step::is_unsettled;
use super::{Goal, Replication, check_removable, guard, send, specs};
use crate::core::group::Group;
use crate::core::volume_type::{self, VolumeType};
use crate::core::{Draft, Fault, State, Volume};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorState, PointId};
use std::sync::Arc;
use uuid::Uuid;

fn invalid(group: &Group, why: &str) -> Fault {
    Fault::bad_request(format!(
        "Invalid Group: Cannot add a volume to the replicated group {}, because {why}.",
        group.id
    ))
}

/// Checks that the group's mirror, if it has one, can gain volumes of these types.
pub fn check_joining(state: &State, group: &Group, types: &[&VolumeType]) -> Result<(), Fault> {
    let Some(own) = Replication::of(state, &group.replication_id).filter(|_| !types.is_empty()) else { return Ok(()) };
    let mirror = state.mirrors().get(own.mirror).filter(|_| !own.is_failing_over() && own.goal != Some(Goal::Disable));
    let mirror = mirror.ok_or_else(|| invalid(group, "its replication is changing; try again later"))?;
    if own.is_standby {
        return Err(guard::standby());
    }
    // A volume gives up its own replica when it joins, and must not wait long for the group's.
    if mirror.state() != MirrorState::Mirroring {
        return Err(invalid(group, &format!("its mirror's state is {}, and must be mirroring", mirror.state().word())));
    }
    if group.volumes(state).count() + types.len() > VOLUMES_MAX {
        return Err(invalid(group, &format!("at most {VOLUMES_MAX} volumes can be replicated together")));
    }
    let present = group.volumes(state).filter_map(|volume| volume_type::of_volume(state, volume)).map(|found| &**found);
    specs::settings_of_types(state, present.chain(types.iter().copied())).map(drop)
}

/// A volume's own mirror is replaced by the group's.
pub fn end_own_mirror(draft: &mut Draft<'_>, volume: &Volume) -> Result<(), Fault> {
    check_removable(draft.state(), volume, |_| false)?;
    if let Some(own) = Replication::of(draft.state(), &volume.replication_id) {
        draft.put(&own.with_goal(Some(Goal::Disable)));
    }
    Ok(())
}

/// A mirror cannot lose a member, but a volume that still waits to become one can leave.
pub fn check_leaving(state: &State, group: &Group, volume: &Volume) -> Result<(), Fault> {
    let Some(own) = Replication::of(state, &group.replication_id) else { return Ok(()) };
    // The list of mirrors may be older than the volume's record.
    let is_added = volume.replication_id.as_ref() == Some(&own.id);
    if !is_added && state.mirrors().get(own.mirror).is_some_and(|mirror| !is_member(mirror, volume)) {
        return Ok(());
    }
    Err(Fault::bad_request(format!(
        "Invalid Group: Volume {} cannot leave group {} while it is replicated. Disable its replication first.",
        volume.id, group.id
    )))
}

pub(super) fn is_member(mirror: &Mirror, volume: &Volume) -> bool {
    mirror.members.iter().any(|member| member.name == volume.cluster_name)
}

impl Replication {
    /// The volumes of the group that its mirror lacks.
    pub(super) fn joining<'a>(&'a self, state: &'a State, mirror: &'a Mirror) -> impl Iterator<Item = &'a Arc<Volume>> {
        self.group(state).into_iter().flat_map(|group| group.volumes(state)).filter(|volume| !is_member(mirror, volume))
    }
}

/// Adds one volume that is ready. Its type may have a shorter RPO, so the settings follow.
pub(super) fn add_next(draft: &mut Draft<'_>, own: &Replication, mirror: &Mirror, random: Uuid) {
    let state = draft.state();
    let is_ready = |volume: &&Arc<Volume>| {
        let is_free = volume.replication_id.is_none() && state.mirrors().of_volume(&volume.cluster_name).is_none();
        is_free && !volume.status.is_error() && !is_unsettled(volume)
    };
    if mirror.state() == MirrorState::Mirroring
        && !own.is_failing_over()
        && let Some(volume) = own.joining(state, mirror).find(is_ready)
    {
        let (high, low) = random.as_u64_pair();
        send(draft, mirror, MirrorAction::Add { volume: volume.cluster_name.clone(), point: PointId(high ^ low) });
        draft.put(&Volume { replication_id: Some(own.id.clone()), ..(**volume).clone() });
        draft.put(&own.with_goal(Some(Goal::Enable)));
    }
}
