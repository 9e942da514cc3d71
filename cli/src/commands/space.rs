//! What is used, for what, and what is reserved.

use super::pool;
use crate::control::Control;
use crate::error::CliError;
use crate::health::Problem;
use crate::output::to_value;
use ashlar_types::control::{ControlReply, ControlRequest, OsdUsage, PoolSpace, SpaceReport, SpaceUse};
use ashlar_types::{Name, PoolId, VolumeId, format_bytes};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use serde_json::Value;
use std::fmt::Write as _;

/// From this part of what a pool may promise on people are warned.
const PROMISED_WARN_PERCENT: u64 = 80;

/// With less than a part of so many free an OSD gets no more copies.
const FULL_PARTS: u64 = 8;

pub async fn of_volume(control: &Control, name: &Name, id: VolumeId) -> Result<SpaceUse, CliError> {
    let report = ask(control, Some(name.clone())).await?;
    Ok(report.volumes.iter().find(|(volume, _)| *volume == id).map(|(_, used)| *used).unwrap_or_default())
}

pub async fn of_pools(control: &Control) -> Result<SpaceReport, CliError> {
    ask(control, None).await
}

/// Returns an empty report if the leader runs an older version, or if the caller is not an administrator.
pub async fn of_all_volumes(control: &Control) -> Result<SpaceReport, CliError> {
    match control.ask(ControlRequest::SpaceUseOfAll).await {
        Ok(ControlReply::Space(report)) => Ok(report),
        Err(CliError::Control(ControlClientError::NotUnderstood { .. } | ControlClientError::Denied { .. })) => {
            Ok(SpaceReport::default())
        }
        other => Err(CliError::unexpected("space", &other?)),
    }
}

async fn ask(control: &Control, volume: Option<Name>) -> Result<SpaceReport, CliError> {
    match control.ask(ControlRequest::SpaceUse { volume }).await? {
        ControlReply::Space(report) => Ok(report),
        reply => Err(CliError::unexpected("space", &reply)),
    }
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

pub fn describe_pool(space: &PoolSpace) -> String {
    let mut text = describe(&space.used);
    let _ = writeln!(text, "capacity    {} on its OSDs, which other pools may share", format_bytes(space.capacity));
    let of =
        space.provisioned_max().map_or("no limit is set".to_owned(), |most| format!("{} at most", format_bytes(most)));
    let _ = writeln!(
        text,
        "promised    {} provisioned to volumes, including all replicas; {of}",
        format_bytes(space.provisioned)
    );
    let _ = match space.retention {
        0 => write!(text, "bin         deleted volumes are not kept"),
        seconds => write!(text, "bin         deleted volumes are kept for {}", pool::span_text(seconds)),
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

/// What people should know before volumes or writes are refused.
pub fn problems(report: &SpaceReport, name_of: impl Fn(PoolId) -> String) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (osd, usage) in report.osds.iter().filter(|(_, usage)| usage.free < usage.total / FULL_PARTS) {
        problems.push(Problem {
            what: format!(
                "{osd} is nearly full: {} of {} are free",
                format_bytes(usage.free),
                format_bytes(usage.total)
            ),
            means: "the OSD receives no new replicas; once it is full, writes to its volumes fail".into(),
            what_to_do: "add OSDs, delete unneeded data, or empty the bin: `ashlar bin purge`".into(),
        });
    }
    for (osd, usage) in report.osds.iter().filter(|(_, usage)| usage.unfilled > usage.free) {
        problems.push(Problem {
            what: format!("{osd} lacks {} of the space reserved on it", format_bytes(usage.unfilled - usage.free)),
            means: "writes to thick volumes may run out of space despite their reservation".into(),
            what_to_do: "delete unneeded data, or make volumes thin: `ashlar volume set NAME --provision thin`".into(),
        });
    }
    for (pool, space) in &report.pools {
        let Some(most) = space.provisioned_max() else { continue };
        if space.provisioned >= most / 100 * PROMISED_WARN_PERCENT {
            let (name, promised) = (name_of(*pool), format_bytes(space.provisioned));
            let purge = match space.in_bin {
                0 => String::new(),
                bytes => format!("empty the bin, which holds {} (`ashlar bin purge`), ", format_bytes(bytes)),
            };
            problems.push(Problem {
                what: format!(
                    "pool {name} has provisioned {promised} of its over-commit limit of {}",
                    format_bytes(most)
                ),
                means: "volumes that exceed the limit cannot be created".into(),
                what_to_do: format!(
                    "{purge}add OSDs, delete volumes, or raise the limit: `ashlar pool set {name} --over-commit RATIO`"
                ),
            });
        }
    }
    problems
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

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::OsdId;
    use ashlar_types::control::OverCommit;

    #[test]
    fn an_osd_is_nearly_full_with_less_than_an_eighth_free() {
        let usage = |free| OsdUsage { total: 800, free, ..OsdUsage::default() };
        let report =
            SpaceReport { osds: vec![(OsdId(1), usage(100)), (OsdId(2), usage(99))], ..SpaceReport::default() };
        let problems = problems(&report, |pool| pool.to_string());
        assert!(problems.len() == 1 && problems[0].what.starts_with("osd.2 is nearly full"), "{problems:?}");
    }

    #[test]
    fn people_are_warned_before_promises_end_and_when_a_reservation_is_not_kept() {
        let space =
            |provisioned, over_commit| PoolSpace { capacity: 1000, provisioned, over_commit, ..PoolSpace::default() };
        let pools =
            [(1, space(1599, Some(OverCommit(200)))), (2, space(1600, Some(OverCommit(200)))), (3, space(9999, None))];
        let usage = |free, unfilled| OsdUsage { free, unfilled, ..OsdUsage::default() };
        let report = SpaceReport {
            pools: pools.into_iter().map(|(id, space)| (PoolId(id), space)).collect(),
            osds: vec![(OsdId(1), usage(10, 10)), (OsdId(2), usage(10, 11))],
            ..SpaceReport::default()
        };
        let problems = problems(&report, |pool| pool.to_string());
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].what.contains("osd.2"), "{problems:?}");
        assert!(problems[1].what.contains("pool.2"), "{problems:?}");
    }
}
