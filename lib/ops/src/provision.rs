//! Waits for a volume's reservation, and rolls back a new volume that did not get one.

use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_wire_control::{ControlClientError, MetadataService, if_found};
use std::time::{Duration, Instant};

/// OSDs confirm reservations with each heartbeat.
const POLL: Duration = Duration::from_millis(20);

/// Waits until the OSDs have reserved the space or refused it, and returns the volume that has the name then. After the
/// timeout, that volume is still reserving.
pub async fn wait(
    service: &dyn MetadataService,
    mut volume: VolumeInfo,
    timeout: Duration,
) -> Result<Option<VolumeInfo>, ControlClientError> {
    let started = Instant::now();
    while volume.is_reserving && started.elapsed() < timeout {
        tokio::time::sleep(POLL).await;
        let Some(current) = if_found(crate::volume(service, &volume.name).await)? else { return Ok(None) };
        volume = current;
    }
    Ok(Some(volume))
}

/// Reserving can take minutes, so the volume may have been used. It then goes to the bin.
pub async fn roll_back(service: &dyn MetadataService, new: &VolumeInfo, now: u64) -> Result<(), ControlClientError> {
    if service.request(ControlRequest::VolumeDeleteUnused { volume: new.id }).await.is_err()
        && if_found(crate::volume(service, &new.name).await)?.is_some_and(|found| found.is_same_volume(new))
    {
        if_found(service.request(ControlRequest::clean_up_to_bin(new.name.clone(), now)).await)?;
    }
    Ok(())
}
