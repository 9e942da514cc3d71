//! What the server needs from the cluster.

use crate::protocol::{DiscoveryEntry, HostList, Refusal, Reservations, SubsystemState};
use ashlar_types::{BlockDevice, BlockRequest, Completions};
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio::runtime::Handle;

pub type SubsystemsFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Refusal>> + Send + 'a>>;

pub trait Subsystems: Send + Sync + 'static {
    /// The paths of the subsystems that a host may use.
    fn discover<'a>(&'a self, host: &'a str) -> SubsystemsFuture<'a, Vec<DiscoveryEntry>>;

    /// Lets the server refuse a host without opening the volume. Hosts do not retry after [`Refusal::NotFound`].
    fn hosts<'a>(&'a self, subsystem: &'a str) -> SubsystemsFuture<'a, HostList>;

    /// See [`crate::protocol::Query::Load`].
    fn load<'a>(&'a self, subsystem: &'a str, take: bool) -> SubsystemsFuture<'a, Loaded>;

    /// See [`crate::protocol::Query::Store`].
    fn store<'a>(&'a self, subsystem: &'a str, generation: u64, next: Reservations) -> SubsystemsFuture<'a, ()>;

    /// Called for each controller, which drops the result when it ends.
    fn tap(&self, _peer: &Peer) -> Option<Box<dyn Tap>> {
        None
    }
}

/// Passes one controller's requests on to the device, and so can measure them.
pub trait Tap: Send {
    fn submit(&self, device: &Arc<dyn BlockDevice>, request: BlockRequest, completions: &Arc<dyn Completions>);
}

#[derive(Clone, Debug)]
pub struct Peer {
    pub subsystem: String,
    pub host: String,
    pub address: SocketAddr,
    pub has_tls: bool,
}

pub struct Loaded {
    pub state: SubsystemState,
    /// It reports the current size, also while another gateway owns the volume.
    pub device: Arc<dyn BlockDevice>,
    /// Where the device runs.
    pub runtime: Handle,
}

impl fmt::Debug for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded").field("state", &self.state).finish_non_exhaustive()
    }
}
