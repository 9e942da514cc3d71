//! Resolves the `--group` option of mirrors and schedules.

use super::mirrored;
use crate::control::Control;
use crate::error::CliError;
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest, SnapshotGroupInfo};
use ashlar_types::mirror::MirrorQuery;
use ashlar_volume_api::core::group::Group;
use ashlar_volume_api::core::state::key;
use ashlar_volume_api::core::volume::Volume;
use ashlar_wire_control::{ControlClientError, records};

/// Returns `volumes` if there are any, and else the volumes of the mirror, snapshot group or tenant's group.
pub async fn members(control: &Control, group: &Name, volumes: &[Name]) -> Result<Vec<Name>, CliError> {
    if !volumes.is_empty() {
        return Ok(volumes.to_vec());
    }
    let list = mirrored::list(control, MirrorQuery { name: Some(group.clone()), ..MirrorQuery::default() }).await?;
    if let Some(mirror) = list.mirrors.into_iter().find(|mirror| mirror.name == *group && mirror.has_volumes()) {
        return Ok(mirror.members.into_iter().map(|member| member.name).collect());
    }
    let found: Vec<Name> = match control.call(ControlRequest::SnapshotGroupShow { name: group.clone() }).await {
        Ok(SnapshotGroupInfo { snapshots, .. }) => snapshots.into_iter().map(|one| one.volume_name).collect(),
        Err(CliError::Control(ControlClientError::Refused(ControlError::NotFound { .. }))) => {
            of_tenant(control, group.as_str()).await?
        }
        Err(error) => return Err(error),
    };
    if found.is_empty() {
        return Err(CliError::NotFound { what: format!("group {group} has no volumes") });
    }
    Ok(found)
}

async fn of_tenant(control: &Control, name: &str) -> Result<Vec<Name>, CliError> {
    let groups = records::all::<Group>(control.client(), &key::<Group>("")).await?;
    // Tenants choose the names, so a name must not hide another group's id.
    let is_id = groups.iter().any(|group| group.value.id == name);
    let is_meant = |group: &Group| if is_id { group.id == name } else { group.name.as_deref() == Some(name) };
    let ids: Vec<String> = groups.into_iter().map(|kept| kept.value).filter(is_meant).map(|group| group.id).collect();
    let what = match &ids[..] {
        [id] => {
            let volumes = records::all::<Volume>(control.client(), &key::<Volume>("")).await?;
            let members = volumes.into_iter().filter(|volume| volume.value.group_id.as_ref() == Some(id));
            return Ok(members.map(|volume| volume.value.cluster_name).collect());
        }
        [] => format!("no mirror, snapshot group or tenant's group is named {name}; list the volumes with --volumes"),
        _ => format!("several tenants' groups are named {name}; specify one by its id: {}", ids.join(", ")),
    };
    Err(CliError::NotFound { what })
}
