//! Fences the holders of volumes.
//!
//! The reply to a change of holders says only that the volume's floor has risen. A previous holder can still write
//! until every PG has passed the barrier that carries the floor.

use crate::{WaitError, brief_view};
use ashlar_types::control::{AttachmentInfo, ControlRequest};
use ashlar_types::{PgId, VolumeId};
use ashlar_wire_control::{ControlClientError, MetadataService, if_found};
use std::time::{Duration, Instant};

/// Barriers take milliseconds.
const POLL: Duration = Duration::from_millis(5);

/// Waits until no previous holder can write to the volume. A PG may first have to replace a primary that died.
pub async fn wait(service: &dyn MetadataService, volume: VolumeId, timeout: Duration) -> Result<(), WaitError> {
    let started = Instant::now();
    while let Some(pgs) = pending(service, &[volume]).await? {
        if started.elapsed() >= timeout {
            return Err(WaitError::TimedOut { pgs: Some(pgs) });
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Finds the first of these volumes that has a barrier, and returns the PGs that have not passed it.
pub(crate) async fn pending(
    service: &dyn MetadataService,
    volumes: &[VolumeId],
) -> Result<Option<Vec<PgId>>, ControlClientError> {
    let barriers = brief_view(service).await?.barriers;
    let first = volumes.iter().find_map(|volume| barriers.iter().find(|barrier| barrier.volume == *volume));
    Ok(first.map(|barrier| barrier.pgs.clone()))
}

/// Starts the barriers that end all grants of a gateway, and returns its attachments. Volumes stay attached, because a
/// detach would drop what was written to a non-persistent one.
pub async fn revoke_grants(
    service: &dyn MetadataService,
    gateway: &str,
) -> Result<Vec<AttachmentInfo>, ControlClientError> {
    let attachments = crate::gateway::attachments(service, gateway).await?;
    for attachment in &attachments {
        let name = attachment.name.clone();
        let request = match name.snapshot {
            Some(_) => ControlRequest::Detach { name, gateway: Some(gateway.into()) },
            None => ControlRequest::MoveAttachment { name, from: gateway.into(), to: gateway.into() },
        };
        // Another gateway may have taken it meanwhile, which fences this one too.
        if_found(service.request(request).await)?;
    }
    Ok(attachments)
}
