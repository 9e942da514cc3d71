//! What the commands for ordinary volumes need to know about mirrors.

use crate::control::Control;
use crate::error::CliError;
use ashlar_deploy::progress::explain_wait;
use ashlar_types::control::DiskMode;
use ashlar_types::mirror::{Mirror, MirrorList, MirrorQuery, MirrorRole};
use ashlar_types::{DiskName, Name};

pub async fn list(control: &Control, query: MirrorQuery) -> Result<MirrorList, CliError> {
    Ok(ashlar_protect::mirror::list(control, query).await?)
}

pub async fn of_volume(control: &Control, volume: &Name) -> Result<Option<Mirror>, CliError> {
    // A gateway or hypervisor can show a volume but not list mirrors, and the leader would log each attempt.
    if control.is_gateway() {
        return Ok(None);
    }
    let found = list(control, MirrorQuery { name: Some(volume.clone()), ..MirrorQuery::default() }).await?;
    let has_it = |mirror: &Mirror| mirror.has_volumes() && mirror.members.iter().any(|member| member.name == *volume);
    Ok(found.mirrors.into_iter().find(has_it))
}

/// For commands that change data before they send the request that the metadata service would refuse.
pub async fn check_not_mirrored(control: &Control, volume: &Name, verb: &str) -> Result<(), CliError> {
    let Some(Mirror { name, peer, .. }) = of_volume(control, volume).await? else { return Ok(()) };
    let what =
        format!("cannot {verb} volume {volume}: it is mirrored with {peer}; run `ashlar mirror disable {name}` first");
    Err(CliError::Precondition { what })
}

pub async fn check_disk_mode(control: &Control, volume: &Name, mode: Option<DiskMode>) -> Result<(), CliError> {
    match mode {
        None | Some(DiskMode::Dependent) => Ok(()),
        Some(_) => check_not_mirrored(control, volume, "change the disk mode of").await,
    }
}

pub async fn check_not_replica(control: &Control, volume: &Name, verb: &str) -> Result<(), CliError> {
    if of_volume(control, volume).await?.is_some_and(|mirror| mirror.role != MirrorRole::Primary) {
        let what = format!("cannot {verb} volume {volume}: this side of its mirror is not the primary");
        return Err(CliError::Precondition { what });
    }
    Ok(())
}

/// Returns the newest point of a replica, and any other disk unchanged.
pub async fn readable(control: &Control, disk: DiskName) -> Result<DiskName, CliError> {
    if disk.snapshot.is_some() {
        return Ok(disk);
    }
    match of_volume(control, &disk.volume).await?.filter(|mirror| mirror.role != MirrorRole::Primary) {
        Some(mirror) => {
            let text = format!(
                "waiting for the newest point of mirror {} to become readable (see `ashlar health`). Interrupting this \
                 command does not affect the mirror.",
                mirror.name
            );
            let point = explain_wait(&text, ashlar_ops::point::prepare(control, &mirror, None)).await?;
            Ok(point.id.disk(&disk.volume))
        }
        None => Ok(disk),
    }
}
