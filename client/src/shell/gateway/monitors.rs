//! Access to the counters of a gateway's open volumes.

use super::Gateway;
use crate::core::Delays;
use crate::shell::volume::Volume;
use ashlar_types::{DiskName, StableId};
use std::sync::Arc;

/// Observes an open volume. Unlike an [`OpenVolume`](super::OpenVolume), it does not keep the volume open.
#[derive(Debug)]
pub struct VolumeMonitor(Arc<Volume>);

impl Gateway {
    pub fn monitors(&self) -> Vec<VolumeMonitor> {
        self.open_volumes().into_iter().map(VolumeMonitor).collect()
    }
}

impl VolumeMonitor {
    pub fn stable_id(&self) -> StableId {
        self.0.stable_id()
    }

    pub fn name(&self) -> &DiskName {
        self.0.name()
    }

    /// Takes the delays since the previous call; `None` if the volume is closed. The session is asked at once, so many
    /// volumes can be asked before the first reply is awaited.
    pub fn take_delays(&self) -> impl Future<Output = Option<Delays>> + use<> {
        let reply = self.0.take_delays();
        async move { reply.await.ok() }
    }
}
