//! Volumes that wipe as they free: setting that, and what still waits to be wiped on which OSD.

use crate::control::{Control, ServiceStatus};
use crate::error::CliError;
use crate::output::to_value;
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, format_bytes};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use serde_json::Value;

pub async fn set(control: &Control, volume: VolumeInfo, on: bool) -> Result<VolumeInfo, CliError> {
    if volume.wipe_freed == on {
        return Ok(volume);
    }
    let request = ControlRequest::VolumeSetWipeFreed { names: vec![volume.name.clone()], on };
    match control.call::<Vec<VolumeInfo>>(request).await?.as_slice() {
        [changed] if changed.id == volume.id => Ok(changed.clone()),
        _ => Err(ControlClientError::missing("the changed volume").into()),
    }
}

/// What an OSD still has to overwrite of what such volumes gave up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiting {
    Bytes(u64),
    /// It wipes when it is back; how much, nobody knows.
    IsDown,
    /// It has just come up, or who leads the metadata service has.
    IsSilent,
}

/// Those of the OSDs that have something to overwrite, in order.
pub fn waiting(view: &ClusterView, service: &ServiceStatus) -> Vec<(OsdId, Waiting)> {
    let waits = |osd: &ashlar_types::view::OsdInfo| match service.usage.get(&osd.id) {
        _ if !osd.up && osd.boot.0 > 0 => Some((osd.id, Waiting::IsDown)),
        Some(usage) if osd.up && usage.unwiped > 0 => Some((osd.id, Waiting::Bytes(usage.unwiped))),
        None if osd.up => Some((osd.id, Waiting::IsSilent)),
        _ => None,
    };
    view.osds.values().filter_map(waits).collect()
}

pub fn describe(waiting: &[(OsdId, Waiting)]) -> String {
    if waiting.is_empty() {
        return "no freed blocks are waiting to be overwritten".to_owned();
    }
    let each: Vec<String> = waiting
        .iter()
        .map(|(osd, waits)| match waits {
            Waiting::Bytes(bytes) => format!("{} on {osd}", format_bytes(*bytes)),
            Waiting::IsDown => format!("{osd} is down and will wipe when it restarts"),
            Waiting::IsSilent => format!("{osd} has not reported yet"),
        })
        .collect();
    format!("still to be overwritten: {}", each.join(", "))
}

pub fn waiting_json(waiting: &[(OsdId, Waiting)]) -> Value {
    let one = |(osd, waits): &(OsdId, Waiting)| match waits {
        Waiting::Bytes(bytes) => WaitingJson { osd: osd.0, up: true, unwiped: Some(*bytes) },
        Waiting::IsDown => WaitingJson { osd: osd.0, up: false, unwiped: None },
        Waiting::IsSilent => WaitingJson { osd: osd.0, up: true, unwiped: None },
    };
    waiting.iter().map(one).map(to_value).collect()
}

#[derive(Serialize)]
struct WaitingJson {
    osd: u32,
    up: bool,
    unwiped: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_osd_that_has_something_to_overwrite_is_named() {
        assert_eq!(describe(&[]), "no freed blocks are waiting to be overwritten");
        let waiting = [(OsdId(1), Waiting::Bytes(64 << 10)), (OsdId(3), Waiting::IsDown)];
        let text = describe(&waiting);
        assert_eq!(text, "still to be overwritten: 64KiB on osd.1, osd.3 is down and will wipe when it restarts");
        assert_eq!(waiting_json(&waiting)[1], json!({ "osd": 3, "up": false, "unwiped": null }));
    }
}
