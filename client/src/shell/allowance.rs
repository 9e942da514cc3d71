//! Keeps a copy from taking the last space of a pool's guests.

use super::cluster::Cluster;
use ashlar_types::control::{ControlReply, ControlRequest, Provision};
use ashlar_types::{BlockError, Name, format_bytes};
use ashlar_wire_control::ControlClientError;
use std::time::Duration;

/// Other writers use space too, so it is checked again after this much.
const STEP_BYTES: u64 = 256 << 20;
/// After this time, the OSDs have reported the last writes, and idle PGs have returned their space credit.
pub(super) const REPORT_DELAY: Duration = Duration::from_millis(1500);

/// Why a copy is refused before it begins.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data does not fit: the pool is full after {}, apart from the margin that copies leave to guests; free space \
     or add OSDs first",
    format_bytes(*room)
)]
#[non_exhaustive]
pub struct Shortage {
    /// The bytes of data that the volume can hold.
    pub room: u64,
}

/// The bytes that a copy may write before it checks the space again.
#[derive(Debug)]
pub struct Allowance {
    left: u64,
    /// The last check found less than a step.
    is_tight: bool,
}

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance { left: Allowance::UNCHECKED_BYTES, is_tight: false }
    }
}

impl Allowance {
    /// A copy that is smaller than this sends no requests about space.
    pub const UNCHECKED_BYTES: u64 = 4 << 20;

    /// Fails if these bytes do not fit. `room` gives the bytes that do, or `None` if they are not limited.
    pub async fn take<F>(&mut self, bytes: u64, room: impl Fn() -> F) -> Result<(), BlockError>
    where
        F: Future<Output = Result<Option<u64>, ControlClientError>>,
    {
        while bytes > self.left {
            let was_tight = self.is_tight;
            if was_tight {
                tokio::time::sleep(REPORT_DELAY).await;
            }
            let step = STEP_BYTES.max(bytes);
            self.left = after_outage(&room).await.unwrap_or(step).min(step);
            self.is_tight = self.left < step;
            if was_tight && bytes > self.left {
                return Err(BlockError::NoSpace);
            }
        }
        self.left -= bytes;
        Ok(())
    }
}

/// Asks until the metadata service answers, because a copy that went on meanwhile could fill the pool. A refusal
/// counts as unlimited room: a hypervisor's certificate may not allow the request.
pub(super) async fn after_outage<F>(room: impl Fn() -> F) -> Option<u64>
where
    F: Future<Output = Result<Option<u64>, ControlClientError>>,
{
    loop {
        match room().await {
            Err(error) if error.is_outage() || matches!(error, ControlClientError::Rollback(_)) => {
                tracing::warn!(%error, "a copy waits for the metadata service, to learn whether its pool has room");
            }
            answer => return answer.ok().flatten(),
        }
        tokio::time::sleep(REPORT_DELAY).await;
    }
}

/// The room for copies in the volume's pool. A thick volume has its own.
pub(super) async fn room(cluster: &Cluster, name: &Name) -> Result<Option<u64>, ControlClientError> {
    let control = cluster.control();
    let shown = control.request(ControlRequest::VolumeShow { name: name.clone() }).await?;
    Ok(match (shown, control.request(ControlRequest::Summary).await?) {
        (ControlReply::Volume(volume), ControlReply::Summary(summary)) if volume.provision == Provision::Thin => {
            summary.copy_room.get(&volume.pool).copied()
        }
        _ => None,
    })
}

/// Whether a snapshot or a parent may keep the blocks that a write replaces. In doubt, it may.
pub(super) async fn has_frozen_layers(cluster: &Cluster, name: &Name) -> bool {
    let shown = cluster.control().request(ControlRequest::VolumeShow { name: name.clone() }).await;
    !matches!(shown, Ok(ControlReply::Volume(volume)) if volume.layers.len() == 1 && volume.origin.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::control::ControlError;
    use std::cell::Cell;

    #[tokio::test]
    async fn an_outage_is_not_taken_for_unlimited_room() {
        let asked = Cell::new(0);
        let room = || async {
            asked.set(asked.get() + 1);
            if asked.get() < 2 { Err(ControlError::Busy.into()) } else { Ok(Some(0)) }
        };
        let bytes = 2 * Allowance::UNCHECKED_BYTES;
        assert_eq!(Allowance::default().take(bytes, room).await, Err(BlockError::NoSpace));
        let denied = || async { Err(ControlClientError::Denied { reason: String::new() }) };
        assert_eq!(Allowance::default().take(bytes, denied).await, Ok(()));
    }
}
