//! What is used, for what, and what is reserved.

use crate::control::Control;
use crate::error::CliError;
use crate::output::to_value;
use ashlar_types::control::{ControlRequest, OsdUsage, PoolSpace, SpaceReport, SpaceUse};
use ashlar_types::{Name, VolumeId, format_bytes, format_duration};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use serde_json::Value;
use std::fmt::Write as _;

pub async fn of_volume(control: &Control, name: &Name, id: VolumeId) -> Result<SpaceUse, CliError> {
    let report = ask(control, Some(name.clone())).await?;
    Ok(report.volumes.iter().find(|(volume, _)| *volume == id).map(|(_, used)| *used).unwrap_or_default())
}

pub async fn of_pools(control: &Control) -> Result<SpaceReport, CliError> {
    ask(control, None).await
}

/// Returns an empty report if the caller is not an administrator.
pub async fn of_all_volumes(control: &Control) -> Result<SpaceReport, CliError> {
    match control.call(ControlRequest::SpaceUseOfAll).await {
        Err(CliError::Control(ControlClientError::Denied { .. })) => Ok(SpaceReport::default()),
        other => other,
    }
}

async fn ask(control: &Control, volume: Option<Name>) -> Result<SpaceReport, CliError> {
    control.call(ControlRequest::SpaceUse { volume }).await
}

/// Returns the raw bytes that are stored, without the reservation.
pub fn total(used: &SpaceUse) -> u64 {
    used.live + used.snapshots + used.shared + used.garbage
}

/// Lines as those of `volume show`.
pub fn describe(used: &SpaceUse) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "used        {} on all OSDs: {}", format_bytes(total(used)), parts(used));
    if used.reserved > 0 {
        let _ = writeln!(text, "reserved    {} more", format_bytes(used.reserved));
    }
    text
}

fn parts(used: &SpaceUse) -> String {
    let parts = [
        (used.live, "since the last snapshot"),
        (used.snapshots, "in snapshots"),
        (used.shared, "shared with clones"),
        (used.garbage, "about to be freed"),
    ];
    let some = parts.iter().enumerate().filter(|(nth, (bytes, _))| *nth == 0 || *bytes > 0);
    some.map(|(_, (bytes, what))| format!("{} {what}", format_bytes(*bytes))).collect::<Vec<_>>().join(", ")
}

pub fn space_json(used: &SpaceUse) -> Value {
    to_value(SpaceJson {
        live: used.live,
        snapshots: used.snapshots,
        shared: used.shared,
        garbage: used.garbage,
        reserved: used.reserved,
    })
}

/// What the used bytes of an OSD are.
pub fn osd_json(usage: &OsdUsage) -> OsdSpaceJson {
    let parts = usage.fixed + usage.index + usage.data;
    OsdSpaceJson {
        free: usage.free,
        unfilled: usage.unfilled,
        fixed: usage.fixed,
        index: usage.index,
        data: usage.data,
        garbage: usage.used.saturating_sub(parts),
        overlay: usage.overlay,
        overlay_max: usage.overlay_max,
        overlay_full_pgs: usage.overlay_full_pgs,
        recoded_rows: usage.recoded_rows,
        unwiped: usage.unwiped,
        wipe_unverified: usage.wipe_unverified,
    }
}

pub fn describe_pool(space: &PoolSpace, is_stretched: bool) -> String {
    let mut text = describe(&space.used);
    let basis = if is_stretched { "(twice its smaller site)" } else { "on its OSDs" };
    let _ = writeln!(text, "capacity    {} {basis}, which other pools may share", format_bytes(space.capacity));
    let of =
        space.provisioned_max().map_or("no limit is set".to_owned(), |most| format!("{} at most", format_bytes(most)));
    let _ = writeln!(
        text,
        "promised    {} provisioned to volumes, including all replicas; {of}",
        format_bytes(space.provisioned)
    );
    let _ = match space.retention {
        0 => write!(text, "bin         deleted volumes are not kept"),
        seconds => write!(text, "bin         deleted volumes are kept for {}", format_duration(seconds)),
    };
    let _ = match space.in_bin {
        0 => writeln!(text),
        bytes => writeln!(text, "; the bin holds {} of the provisioned space", format_bytes(bytes)),
    };
    text
}

pub fn pool_space_json(space: &PoolSpace) -> PoolSpaceJson {
    PoolSpaceJson {
        used: space_json(&space.used),
        capacity: space.capacity,
        provisioned: space.provisioned,
        provisioned_max: space.provisioned_max(),
        over_commit: space.over_commit.map(|ratio| f64::from(ratio.0) / 100.0),
        bin_retention: space.retention,
        in_bin: space.in_bin,
    }
}

#[derive(Serialize)]
struct SpaceJson {
    live: u64,
    snapshots: u64,
    shared: u64,
    garbage: u64,
    reserved: u64,
}

#[derive(Serialize)]
pub struct OsdSpaceJson {
    free: u64,
    unfilled: u64,
    fixed: u64,
    index: u64,
    data: u64,
    garbage: u64,
    overlay: u64,
    overlay_max: u64,
    overlay_full_pgs: u64,
    recoded_rows: u64,
    unwiped: u64,
    wipe_unverified: u64,
}

#[derive(Serialize)]
pub struct PoolSpaceJson {
    #[serde(flatten)]
    used: Value,
    capacity: u64,
    provisioned: u64,
    provisioned_max: Option<u64>,
    over_commit: Option<f64>,
    bin_retention: u64,
    in_bin: u64,
}
