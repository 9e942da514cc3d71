//! Cancels the volume API's tasks that would overwrite a volume after a restore of the metadata.
//! A task that was running at the time of the backup may have finished since. Repeating it would destroy all later writes.

use crate::error::CliError;
use ashlar_mds::backup::ClusterState;
use ashlar_types::control::ControlRequest;
use ashlar_types::records::RecordsChange;
use ashlar_volume_api::core::Document;
use ashlar_volume_api::core::task::{Task, Work};

/// Deletes those tasks from `state`, and returns a line about each.
pub fn cancel_overwrites(state: &mut ClusterState) -> Result<Vec<String>, CliError> {
    let prefix = format!("{}/", Task::KIND);
    let overwrites = state.records_below(&prefix).filter_map(|(_, record)| {
        match serde_json::from_slice::<Task>(&record.value).ok().filter(|task| !task.is_overdue)?.work {
            Work::BackupRestore { volume, backup, .. } => {
                Some((record.key.clone(), volume, format!("backup {backup}")))
            }
            Work::ImageDownload { volume, image, .. } => Some((record.key.clone(), volume, format!("image {image}"))),
            _ => None,
        }
    });
    let mut lines = Vec::new();
    for (key, volume, source) in overwrites.collect::<Vec<_>>() {
        let change = Box::new(RecordsChange { delete: vec![key], ..RecordsChange::default() });
        super::apply(state, ControlRequest::RecordsChange(change))?;
        lines.push(format!(
            "{source} was being written to volume {volume}, and the task was cancelled; check the volume's \
             contents, detach it, and reset the statuses in the volume API"
        ));
    }
    Ok(lines)
}
