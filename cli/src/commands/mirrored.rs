//! What the commands for ordinary volumes need to know about mirrors.

use crate::control::Control;
use crate::error::CliError;
use ashlar_types::control::{ControlError, ControlRequest, DiskMode};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorList, MirrorQuery, MirrorRole, Point, PointId};
use ashlar_types::{DiskName, Name};
use ashlar_wire_control::ControlClientError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Long enough to attach or clone a point, after which its data stays without a hold.
const HOLD_MS: u64 = 30_000;
const POINT_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn list(control: &Control, query: MirrorQuery) -> Result<MirrorList, CliError> {
    match control.call(ControlRequest::MirrorList(Box::new(query))).await {
        // A node that predates mirrors can only lead a cluster that has none.
        Err(CliError::Control(ControlClientError::NotUnderstood { .. })) => Ok(MirrorList::default()),
        listed => listed,
    }
}

pub async fn of_volume(control: &Control, volume: &Name) -> Result<Option<Mirror>, CliError> {
    let found = match list(control, MirrorQuery { name: Some(volume.clone()), ..MirrorQuery::default() }).await {
        // A gateway's credentials can show a volume, but neither list mirrors nor change volumes.
        Err(CliError::Control(ControlClientError::Denied { .. })) => return Ok(None),
        found => found?,
    };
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
        Some(mirror) => Ok(hold(control, &mirror, None).await?.id.disk(&disk.volume)),
        None => Ok(disk),
    }
}

/// Finds the given point, or else the newest.
pub fn point_of(mirror: &Mirror, wanted: Option<PointId>) -> Result<&Point, String> {
    let name = &mirror.name;
    match wanted {
        Some(id) => mirror.point(id).ok_or_else(|| format!("it has no point {id}; see `ashlar mirror status {name}`")),
        None => mirror.newest().ok_or_else(|| mirror.why_no_point()),
    }
}

/// Waits until a point is available, and briefly keeps the mirror from deleting it.
pub async fn hold(control: &Control, mirror: &Mirror, wanted: Option<PointId>) -> Result<Point, CliError> {
    let refuse = |why: &str| CliError::Precondition { what: format!("cannot read mirror {}: {why}", mirror.name) };
    let deadline = Instant::now() + POINT_TIMEOUT;
    while Instant::now() < deadline {
        let found = list(control, MirrorQuery { id: Some(mirror.id), ..MirrorQuery::default() }).await?;
        let mirror = found.mirrors.first().ok_or_else(|| refuse("it has been disabled"))?;
        let point = point_of(mirror, wanted).map_err(|why| refuse(&why))?;
        if found.creating.is_empty() || mirror.newest() != Some(point) {
            let now = ashlar_mirror::now_ms();
            let others = mirror.holds.iter().filter(|(held, _)| *held == point.id).map(|(_, until)| *until);
            let hold = MirrorAction::Hold { point: point.id, until: others.fold(now + HOLD_MS, u64::max) };
            match control.ask(mirror.change(now, hold).into()).await {
                // A newer point has just replaced it.
                Err(CliError::Control(ControlClientError::Refused(ControlError::NotFound { .. }))) => {}
                held => return held.map(|_| point.clone()),
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
    Err(refuse("its newest point is still being created; see `ashlar status`"))
}
