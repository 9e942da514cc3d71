//! The replication actions of groups (microversion 3.38). A group has one mirror, so its replica is crash-consistent.

use super::{Goal, Replication, Target, end_own_mirror, guard, request_failover, specs};
use crate::core::group::{self, Group};
use crate::core::group_type::GroupType;
use crate::core::task::Pace;
use crate::core::volume::Status;
use crate::core::volume_type::VolumeType;
use crate::core::{Caller, Draft, Fault, State};
use ashlar_types::Name;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The metadata service's limit for one mirror.
pub(super) const VOLUMES_MAX: usize = 64;

fn find<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<(&'a Group, Option<&'a Replication>), Fault> {
    let group = state.visible::<Group>(caller, id)?;
    let replication = Replication::of(state, &group.replication_id);
    let has_type = state.get::<GroupType>(&group.group_type_id).is_some_and(|group_type| group_type.is_replicated());
    if has_type || replication.is_some_and(|replication| replication.is_for_group) {
        return Ok((group, replication));
    }
    Err(Fault::bad_request(format!("Invalid group type: Group {id} is not a replication group type.")))
}

fn invalid(group: &Group, why: &str) -> Fault {
    Fault::bad_request(format!("Invalid Group: Group {} {why}.", group.id))
}

fn check_available(group: &Group) -> Result<(), Fault> {
    match group.status {
        group::Status::Available => Ok(()),
        other => Err(invalid(group, &format!("status must be available, but current status is: {}", other.word()))),
    }
}

pub fn enable_group(draft: &mut Draft<'_>, caller: &Caller, id: &str, random: Uuid) -> Result<(), Fault> {
    let state = draft.state();
    let (group, replication) = find(state, caller, id)?;
    check_available(group)?;
    match replication {
        Some(old) if old.goal == Some(Goal::Disable) => return Err(invalid(group, "is still disabling replication")),
        Some(_) => return Ok(()),
        None => {}
    }
    let volumes: Vec<_> = group.volumes(state).collect();
    if volumes.len() > VOLUMES_MAX {
        return Err(invalid(
            group,
            &format!("has more than the {VOLUMES_MAX} volumes that can be replicated together"),
        ));
    }
    specs::settings_of(state, &volumes)?;
    for volume in volumes {
        volume.must_be(&[Status::Available, Status::InUse], "to enable replication")?;
        end_own_mirror(draft, volume)?;
    }
    let replication = Replication { is_for_group: true, ..Replication::wanted(random) };
    draft.put(&Group { replication_id: Some(replication.id.clone()), updated_at: Some(draft.now()), ..group.clone() });
    draft.put(&replication);
    Ok(())
}

/// The peer deletes its replicas.
pub fn disable_group(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    match find(draft.state(), caller, id)? {
        (group, None) => Err(invalid(group, "is not replicated")),
        (group, Some(replication)) if replication.is_failing_over() => Err(invalid(group, "is failing over")),
        (_, Some(replication)) if replication.is_standby => Err(guard::standby()),
        (_, Some(replication)) => {
            draft.put(&Replication { has_failover_error: false, ..replication.with_goal(Some(Goal::Disable)) });
            Ok(())
        }
    }
}

pub fn fail_group_over(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    backend_id: Option<&str>,
    allows_attached: bool,
    pace: &Pace,
) -> Result<(), Fault> {
    let (group, replication) = find(draft.state(), caller, id)?;
    check_available(group)?;
    let replication = replication.ok_or_else(|| invalid(group, "is not replicated"))?;
    let target = Target::of_backend_id(draft.state(), backend_id)?;
    request_failover(draft, &replication.id, &target, allows_attached, pace)
}

pub fn targets_of_group(state: &State, caller: &Caller, id: &str) -> Result<BTreeSet<Name>, Fault> {
    let (group, replication) = find(state, caller, id)?;
    match replication.and_then(|replication| state.mirrors().get(replication.mirror)) {
        Some(mirror) => Ok([mirror.peer.clone()].into()),
        None => group.volume_type_ids.iter().map(|id| specs::peer_of(state, state.find::<VolumeType>(id)?)).collect(),
    }
}
