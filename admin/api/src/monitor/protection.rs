//! Fetches the protection of all volumes.

use crate::control::ask;
use crate::error::Result;
use crate::unix_now;
use ashlar_schedule_types::protection::{Coverage, Facts};
use ashlar_types::control::ControlRequest;
use ashlar_types::mirror::Mirror;
use ashlar_wire_control::ControlClient;
use std::sync::Arc;

pub async fn fetch(control: &ControlClient, mirrors: Vec<Mirror>) -> Result<Arc<Vec<Coverage>>> {
    let mut facts = Facts::default();
    for prefix in Facts::LIST_PREFIXES.map(str::to_owned) {
        let mut after = None;
        loop {
            let request = ControlRequest::RecordsOf { prefix: prefix.clone(), after };
            let page = ask!(control, request, Records)?;
            for record in &page.records {
                facts.add_record(record);
            }
            after = page.records.last().filter(|_| page.more).map(|record| record.key.clone());
            if after.is_none() {
                break;
            }
        }
    }
    facts.mirrors = mirrors;
    facts.volumes = ask!(control, ControlRequest::VolumeList, Volumes)?;
    facts.snapshots = ask!(control, ControlRequest::SnapshotList { volume: None }, Snapshots)?;
    Ok(Arc::new(facts.assess(unix_now()).volumes.into_iter().map(|volume| volume.coverage).collect()))
}
