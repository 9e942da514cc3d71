//! Which volumes belong to a group.

use super::{Group, invalid};
use crate::core::volume::{self, Volume, check_text};
use crate::core::volume_type::{self, VolumeType};
use crate::core::{Caller, Draft, Fault, State, replication};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateGroup {
    /// `None` leaves it.
    pub name: Option<String>,
    pub description: Option<String>,
    /// By id.
    pub add_volumes: Vec<String>,
    pub remove_volumes: Vec<String>,
}

/// All of it at once, or nothing.
pub fn update(draft: &mut Draft<'_>, caller: &Caller, id: &str, update: &UpdateGroup) -> Result<(), Fault> {
    let state = draft.state();
    let mut group = (**state.visible::<Group>(caller, id)?).clone();
    if !update.add_volumes.is_empty() || !update.remove_volumes.is_empty() {
        group.must_be_available()?;
    }
    if let Some(both) = update.add_volumes.iter().find(|id| update.remove_volumes.contains(id)) {
        return Err(invalid(format!("UUID {both:.100} is in both add and remove volume list.")));
    }
    let mut has_changed = false;
    for (field, new) in [(&mut group.name, &update.name), (&mut group.description, &update.description)] {
        if new.is_some() && field != new {
            new.as_deref().map_or(Ok(()), check_text)?;
            field.clone_from(new);
            has_changed = true;
        }
    }
    let mut types = Vec::new();
    for id in &update.add_volumes {
        let volume = to_be_added(state, caller, &group, id)?;
        if volume.group_id.is_none() {
            if group.replication_id.is_some() {
                replication::end_own_mirror(draft, volume)?;
            }
            types.extend(volume_type::of_volume(state, volume).map(|found| &**found));
            let group_id = Some(group.id.clone());
            draft.put(&Volume { group_id, updated_at: Some(draft.now()), ..volume.clone() });
            has_changed = true;
        }
    }
    replication::check_joining(state, &group, &types)?;
    for id in &update.remove_volumes {
        let volume = to_be_removed(state, &group, id)?;
        replication::check_leaving(state, &group, volume)?;
        draft.put(&Volume { group_id: None, updated_at: Some(draft.now()), ..volume.clone() });
        has_changed = true;
    }
    if !has_changed {
        return Err(invalid(format!(
            "Cannot update group {id} because no valid name, description, add_volumes, or remove_volumes were provided."
        )));
    }
    group.updated_at = Some(draft.now());
    draft.put(&group);
    Ok(())
}

fn to_be_added<'a>(state: &'a State, caller: &Caller, group: &Group, id: &str) -> Result<&'a Volume, Fault> {
    let refused = |why: &str| Err(invalid(format!("Cannot add volume {id:.100} to group {} because {why}.", group.id)));
    let Ok(volume) = volume::visible(state, caller, id) else { return refused("volume cannot be found") };
    match &volume.group_id {
        Some(own) if *own == group.id => return Ok(volume),
        Some(other) => return refused(&format!("it is already in group {other}")),
        None => {}
    }
    if volume.project_id != group.project_id {
        return refused("they belong to different projects");
    }
    if !volume.volume_type_id.as_ref().is_some_and(|id| group.volume_type_ids.contains(id)) {
        return refused("its volume type is not supported by the group");
    }
    if !matches!(volume.status, volume::Status::Available | volume::Status::InUse) {
        return refused(&format!("volume is in an invalid state: {}", volume.status.word()));
    }
    Ok(volume)
}

fn to_be_removed<'a>(state: &'a State, group: &Group, id: &str) -> Result<&'a Volume, Fault> {
    let refused =
        |why: &str| Err(invalid(format!("Cannot remove volume {id:.100} from group {} because {why}.", group.id)));
    let Some(volume) = state.get::<Volume>(id).filter(|volume| volume.group_id.as_ref() == Some(&group.id)) else {
        return refused("it is not in the group");
    };
    use volume::Status as S;
    match volume.status {
        S::Available | S::InUse | S::Error | S::ErrorDeleting => Ok(volume),
        other => refused(&format!("volume is in an invalid state: {}", other.word())),
    }
}

/// Whether a volume of this type may be made in a group.
pub fn admit(state: &State, caller: &Caller, id: &str, volume_type: &VolumeType) -> Result<(), Fault> {
    let group = state.visible::<Group>(caller, id)?;
    if group.project_id != caller.project_id {
        return Err(Fault::not_found("Group", id));
    }
    group.must_be_available()?;
    let volume_type_id = &volume_type.id;
    match group.volume_type_ids.iter().any(|id| id == volume_type_id) {
        true => replication::check_joining(state, group, &[volume_type]),
        false => Err(Fault::bad_request(format!(
            "Invalid input received: Invalid volume type provided: {volume_type_id} (the group does not support this \
             type)."
        ))),
    }
}
