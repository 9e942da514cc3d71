//! Turns the outcome of a volume's reservation into the command line's errors.

use crate::control::Control;
use crate::error::CliError;
use ashlar_deploy::progress::explain_wait;
use ashlar_types::control::{VolumeInfo, VolumeState};
use std::time::Duration;

/// Fails after the timeout, or if the cluster has deleted the new volume for lack of space.
pub async fn wait(control: &Control, volume: VolumeInfo, timeout: Duration) -> Result<VolumeInfo, CliError> {
    let (name, id) = (volume.name.to_string(), volume.id);
    let text = format!(
        "waiting for the OSDs to reserve space for volume {name} (see `ashlar health`). If you interrupt this command, \
         they still grant or refuse it, but the command takes no further step; see `ashlar volume show {name}`."
    );
    let reserved = explain_wait(&text, ashlar_ops::provision::wait(control, volume, timeout)).await?;
    match reserved.filter(|volume| volume.id == id) {
        Some(volume) if volume.is_reserving => Err(CliError::StillReserving { name, waited: timeout }),
        Some(volume) if volume.state != VolumeState::Deleting => Ok(volume),
        _ => Err(CliError::NotReserved { name }),
    }
}
