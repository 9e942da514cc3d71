//! The volumes that a schedule covers at present.

use crate::{Metadata, RequestError, reads};
use ashlar_schedule_types::{Failure, Target};
use ashlar_types::control::{ControlRequest, DiskMode, VolumeInfo, VolumeState};
use ashlar_types::mirror::MirrorRole;
use ashlar_types::view::PoolInfo;
use ashlar_types::{Name, VolumeId};
use ashlar_wire_control::Overwrites;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct Selection {
    pub volumes: Vec<VolumeInfo>,
    /// The covered volumes that cannot take part, each with the reason.
    pub skipped: Vec<(Name, &'static str)>,
    /// The volumes or the pool that the operator named and that are gone, and the other flaws of the target.
    pub missing: Vec<Failure>,
}

/// Also updates the names in the target.
pub async fn select(service: &impl Metadata, target: &mut Target) -> Result<Selection, RequestError> {
    let mut covered = reads::volumes(service).await?;
    let flaws = target.flaws(&covered);
    covered.retain(|volume| target.covers(volume));
    target.refresh_names(&covered);
    let overwrites = Overwrites::read(|request| service.request(request)).await?;
    let mirrors = reads::mirrors(service).await?;
    let replicas = mirrors.iter().filter(|mirror| mirror.role != MirrorRole::Primary);
    let replicas: BTreeSet<VolumeId> = replicas.flat_map(|mirror| &mirror.members).filter_map(|m| m.volume).collect();
    let has_tenants = covered.iter().any(|volume| volume.owner.is_some());
    let partly_written = if has_tenants { reads::partly_written(service).await? } else { Vec::new() };

    let mut selection = Selection { missing: missing(service, target, &covered).await?, ..Selection::default() };
    // That its volumes were deleted says enough about a target that selects nothing.
    if selection.missing.is_empty() || !covered.is_empty() {
        selection.missing.extend(flaws);
    }
    for volume in covered {
        let reason = match (volume.state, volume.disk_mode) {
            _ if replicas.contains(&volume.id) => "this side of its mirror is not the primary",
            // A copy of half a restore would push out a good one.
            _ if overwrites.has(&volume) => "it is being restored from a backup, or imported",
            _ if volume.owner.as_ref().is_some_and(|owner| partly_written.contains(&owner.id)) => {
                "the volume API has not finished writing a backup or an image to it"
            }
            (VolumeState::Creating, _) => "it is being created",
            (VolumeState::Deleting, _) => "it is being deleted",
            (_, DiskMode::IndependentNonpersistent) => "it is a non-persistent disk",
            (_, DiskMode::IndependentPersistent) if target.group().is_some() => "groups leave out independent disks",
            _ => {
                selection.volumes.push(volume);
                continue;
            }
        };
        selection.skipped.push((volume.name, reason));
    }
    Ok(selection)
}

async fn missing(service: &impl Metadata, target: &Target, found: &[VolumeInfo]) -> Result<Vec<Failure>, RequestError> {
    let gone =
        |subject| Failure { subject, reason: "it was deleted; update the schedule with `ashlar schedule set`".into() };
    Ok(match target {
        Target::Volumes { members, .. } => {
            let missing = members.iter().filter(|member| !found.iter().any(|volume| volume.stable_id() == member.id));
            missing.map(|member| gone(format!("volume {}", member.name))).collect()
        }
        Target::Pool { id, .. } if found.is_empty() => {
            let pools: Vec<PoolInfo> = service.call(ControlRequest::PoolList).await?;
            if pools.iter().any(|pool| pool.id == *id) { Vec::new() } else { vec![gone(target.to_string())] }
        }
        _ => Vec::new(),
    })
}
