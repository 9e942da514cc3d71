//! Creates and deletes the writable clones with which a replica is tested.

use crate::{PointError, point};
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, PropertyChange, SnapshotInfo, VolumeInfo, VolumeState};
use ashlar_types::mirror::{Member, Mirror, MirrorRole, Point, PointId};
use ashlar_wire_control::{MetadataService, if_found};

/// Marks the clones that a clean-up may delete. Its value is the mirror's id.
pub const LABEL: &str = "ashlar/test-failover";

/// Clones every member of the given point, or else of the newest. Returns the point and the clones.
pub async fn create(
    service: &dyn MetadataService,
    mirror: &Mirror,
    suffix: &Name,
    point: Option<PointId>,
) -> Result<(Point, Vec<Name>), PointError> {
    if matches!(mirror.role, MirrorRole::Primary | MirrorRole::Ended) {
        return Err(PointError::Refused(format!("this side is not the replica; run the test on {}", mirror.peer)));
    }
    point::point_of(mirror, point).map_err(PointError::Refused)?;
    let names: Vec<Name> = mirror.members.iter().map(|member| clone_name(member, suffix)).collect::<Result<_, _>>()?;
    for name in &names {
        if existing(service, name).await?.is_some() {
            return Err(PointError::CloneExists { name: name.clone() });
        }
    }
    let point = point::prepare(service, mirror, point).await?;
    let mut clones = Vec::new();
    let cloning = async {
        for (member, name) in mirror.members.iter().zip(names).take(point.sizes.len()) {
            let source = point.id.disk(&member.name);
            service.request(ControlRequest::VolumeClone { source, names: vec![name.clone()], pool: None }).await?;
            clones.push(name.clone());
            let label = PropertyChange::SetLabel { key: LABEL.to_owned(), value: mirror.id.to_string() };
            service.request(ControlRequest::VolumeUpdate { name, changes: vec![label] }).await?;
        }
        Ok(())
    };
    let Err(source) = cloning.await else {
        return Ok((point, clones));
    };
    let mut left = Vec::new();
    for name in clones {
        if service.request(ControlRequest::VolumeDelete { name: name.clone(), with_snapshots: false }).await.is_err() {
            left.push(name.to_string());
        }
    }
    Err(PointError::NotCloned { left, source })
}

/// Checks all clones before it deletes any, so that a running test keeps its whole group.
pub async fn clean_up(service: &dyn MetadataService, mirror: &Mirror, suffix: &Name) -> Result<Vec<Name>, PointError> {
    let mut deleted = Vec::new();
    for member in &mirror.members {
        let name = clone_name(member, suffix)?;
        let Some(volume) = existing(service, &name).await? else { continue };
        let why = if volume.properties.labels.get(LABEL) != Some(&mirror.id.to_string()) {
            "was not created by a test of this mirror"
        } else if !volume.attachments.is_empty() {
            "is attached; detach it first"
        } else if volume.origin.is_none() || volume.owner.is_some() {
            "has been flattened or given to a tenant; delete or rename it yourself"
        } else if !snapshots(service, &name).await?.is_empty() {
            &format!("has snapshots; delete it with `ashlar volume delete {name} --snapshots`, and repeat the clean-up")
        } else {
            deleted.push(name);
            continue;
        };
        return Err(PointError::Refused(format!("volume {name} {why}")));
    }
    for name in deleted.iter().cloned() {
        service
            .request(ControlRequest::VolumeToBin {
                name,
                with_snapshots: false,
                retention: None,
                at: point::now_ms() / 1000,
            })
            .await?;
    }
    Ok(deleted)
}

fn clone_name(member: &Member, suffix: &Name) -> Result<Name, PointError> {
    let name = format!("{}-{suffix}", member.name);
    Name::new(&name).map_err(|error| PointError::CloneName { name, error })
}

async fn existing(service: &dyn MetadataService, name: &Name) -> Result<Option<VolumeInfo>, PointError> {
    Ok(if_found(crate::volume(service, name).await)?.filter(|volume| volume.state != VolumeState::Deleting))
}

async fn snapshots(service: &dyn MetadataService, name: &Name) -> Result<Vec<SnapshotInfo>, PointError> {
    Ok(service.call(ControlRequest::SnapshotList { volume: Some(name.clone()) }).await?)
}
