//! Fetches the protection of all volumes.

use crate::error::Result;
use crate::unix_now;
use ashlar_schedule_types::protection::{Coverage, Facts};
use ashlar_types::control::ControlRequest;
use ashlar_types::mirror::Mirror;
use ashlar_wire_control::{ControlClient, records};
use std::sync::Arc;

pub async fn fetch(control: &ControlClient, mirrors: Vec<Mirror>) -> Result<Arc<Vec<Coverage>>> {
    let mut facts = Facts::default();
    for prefix in Facts::LIST_PREFIXES {
        records::scan(|request| control.call(request), prefix, |record| facts.add_record(&record)).await?;
    }
    facts.mirrors = mirrors;
    facts.volumes = control.call(ControlRequest::VolumeList).await?;
    facts.snapshots = control.call(ControlRequest::SnapshotList { volume: None }).await?;
    facts.locks = ashlar_ops::locks::list(control, None).await?;
    facts.imports = ashlar_ops::imports::list(control).await?;
    Ok(Arc::new(facts.assess(unix_now()).volumes.into_iter().map(|volume| volume.coverage).collect()))
}
