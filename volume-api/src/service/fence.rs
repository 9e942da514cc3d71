//! The API's timeout and faults for waiting until a volume's previous holders are fenced.

use super::{Service, unreachable};
use crate::core::Fault;
use ashlar_ops::{WaitError, fence};
use ashlar_types::Name;
use ashlar_wire_control::if_found;
use std::time::Duration;

/// A PG may have no primary. Clients wait for a minute mostly.
const TIMEOUT: Duration = Duration::from_secs(30);

impl Service {
    /// `name`: in the cluster.
    pub async fn wait_until_fenced(&self, name: &Name) -> Result<(), Fault> {
        let found = if_found(ashlar_ops::volume(self.cluster(), name).await).map_err(|error| unreachable(&error))?;
        let Some(volume) = found else { return Ok(()) };
        fence::wait(self.cluster(), volume.id, TIMEOUT).await.map_err(|error| match error {
            WaitError::Control(error) => unreachable(&error),
            WaitError::TimedOut { .. } => Fault::unavailable(
                "The volume is detached, but the host is not fenced yet, so some of its writes may still arrive.",
            ),
        })
    }
}
