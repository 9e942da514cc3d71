//! Whom a change has taken a volume from can write to it until the OSDs have passed the barrier that the change began.

use super::{Service, unreachable};
use crate::core::Fault;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::{Name, Revision};
use ashlar_wire_control::ControlClientError;
use std::time::{Duration, Instant};

/// A PG may have no primary. Clients wait for a minute mostly.
const PATIENCE: Duration = Duration::from_secs(30);
/// Barriers take milliseconds.
const PAUSE: Duration = Duration::from_millis(5);

impl Service {
    /// `name`: in the cluster.
    pub async fn wait_until_fenced(&self, name: &Name) -> Result<(), Fault> {
        let deadline = Instant::now() + PATIENCE;
        let volume = match self.cluster.request(ControlRequest::VolumeShow { name: name.clone() }).await {
            Ok(ControlReply::Volume(volume)) => volume.id,
            Ok(_) => unreachable!("the control client gives each request its own kind of answer"),
            Err(ControlClientError::Refused(ControlError::NotFound { .. })) => return Ok(()),
            Err(error) => return Err(unreachable(&error)),
        };
        loop {
            let only_barriers = ControlRequest::ViewSince { revision: Revision(u64::MAX) };
            let reply = self.cluster.request(only_barriers).await.map_err(|error| unreachable(&error))?;
            let ControlReply::View(view) = reply else {
                unreachable!("the control client gives each request its own kind of answer")
            };
            if view.barriers.iter().all(|barrier| barrier.volume != volume) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Fault::unavailable(
                    "The volume is detached, but the host is not fenced yet, so some of its writes may still arrive.",
                ));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
