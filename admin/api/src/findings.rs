//! What an API instance records for the health checks.

use ashlar_health::findings::APIS;
use ashlar_types::monitoring::DaemonId;
use ashlar_types::records::RecordsChange;
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::records::{self, RecordsError};
use std::collections::BTreeMap;

/// Replaces the instance's record below [`APIS`], or deletes it if nothing is missing.
pub async fn report_missing(
    control: &ControlClient,
    instance: &DaemonId,
    missing: &BTreeMap<String, String>,
) -> Result<(), RecordsError> {
    let key = format!("{APIS}{}", instance.name);
    let change = match (records::get(control, &key).await?, missing.is_empty()) {
        (None, true) => return Ok(()),
        (Some(record), true) => RecordsChange { delete: vec![record.key], ..RecordsChange::default() },
        (record, false) => records::put(&key, record.map(|record| record.revision), missing)?,
    };
    records::change(control, change).await?;
    Ok(())
}
