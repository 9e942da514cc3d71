//! What the server asks of its surroundings: which targets there are, who may use them, and to keep what must outlive it.

use crate::protocol::{Access, Names, Refusal};
use crate::scsi::{Identity, KeepError, Reservations};
use ashlar_types::{BlockDevice, BlockRequest, Completions};
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio::runtime::Handle;

pub type TargetsFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The targets that can be had, by their iSCSI names. Asked anew by each login, so that what exists may change.
pub trait Targets: Send + Sync + 'static {
    /// For SendTargets: those that this initiator may use.
    fn list<'a>(&'a self, initiator: &'a str) -> TargetsFuture<'a, Vec<TargetEntry>>;

    /// Whether an initiator may log in, and what it has to prove. Who wants to discover names no target.
    fn access<'a>(&'a self, names: &'a Names) -> TargetsFuture<'a, Result<Access, Refusal>>;

    /// Called when the first session of a target begins; what it gives is shared by all of them and dropped when the last one has ended. Called anew when the
    /// device has answered [`ashlar_types::BlockError::Fenced`], maybe before the old one is dropped.
    fn open<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>>;

    /// Makes reservations durable, and has them obeyed at every other gateway ([`super::Server::obey`]). Takes only those whose `revision` is the next one.
    /// Where there are none that is 1; if they were deleted, a target that is still open ends its sessions. `tenure`: a command made them that was received in it, and
    /// nothing is kept if it is over.
    fn keep<'a>(
        &'a self,
        target: &'a str,
        tenure: Option<u64>,
        reservations: Reservations,
    ) -> TargetsFuture<'a, Result<(), KeepError>>;

    /// Has the disk come here from another gateway ([`Opened::tenure`]). Done when nothing of that one can reach it any more.
    fn take<'a>(&'a self, _target: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>> {
        Box::pin(async { Err(Refusal::NotFound) })
    }

    /// Whether a tenure of this gateway lasts: then the reservations that hold now.
    fn confirm<'a>(
        &'a self,
        _target: &'a str,
        _tenure: u64,
    ) -> TargetsFuture<'a, Result<Option<Reservations>, Refusal>> {
        Box::pin(async { Ok(None) })
    }

    /// What is kept of the reservations now, whichever gateway has the disk.
    fn reservations<'a>(&'a self, _target: &'a str) -> TargetsFuture<'a, Result<Reservations, Refusal>> {
        Box::pin(async { Err(Refusal::NotFound) })
    }

    /// Brings the size of an open target's devices up to date. READ CAPACITY waits for it if the target has a [`Tenure`].
    fn refresh_size<'a>(&'a self, _target: &'a str) -> TargetsFuture<'a, ()> {
        Box::pin(async {})
    }

    /// The runtime that an open target's device runs on. Sessions move there after their login.
    fn runtime(&self, _target: &str) -> Handle {
        Handle::current()
    }

    /// Called for each login to a target that has passed its authentication. It may refuse it, or put a further condition
    /// on the session.
    fn pass<'a>(
        &'a self,
        _target: &'a str,
        _initiator: &'a str,
        _peer: SocketAddr,
        _local: SocketAddr,
    ) -> TargetsFuture<'a, Result<Option<Box<dyn Pass>>, Refusal>> {
        Box::pin(async { Ok(None) })
    }

    /// Called when a session with a target begins; it drops what this gives when it ends.
    fn tap(&self, _names: &Names, _address: SocketAddr) -> Option<Box<dyn Tap>> {
        None
    }
}

/// One session's right to its target, beyond its name and secret.
pub trait Pass: Send + Sync + fmt::Debug {
    /// Called whenever the session's access is checked again.
    fn check(&self) -> TargetsFuture<'_, Result<(), Refusal>>;

    fn on_logout(&self);
}

/// Passes one session's requests on to the device that all share, and so can measure them. Those of third-party copies go past it.
pub trait Tap: Send + Sync {
    fn submit(&self, device: &Arc<dyn BlockDevice>, request: BlockRequest, completions: &Arc<dyn Completions>);
}

/// A time in which one of several gateways has the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenure {
    /// Another one each time.
    pub number: u64,
    /// Whether it is this gateway's.
    pub is_here: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetEntry {
    pub name: String,
    /// Where it can be had. The address by which the initiator has come is told too, unless there is one of its group.
    pub portals: Vec<Portal>,
}

/// Shown as `ADDRESS:PORT,GROUP`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Portal {
    /// With its port; IPv6 in brackets.
    pub address: String,
    /// The portal group tag, which is the relative target port identifier of [`crate::scsi::TargetPort`] too.
    pub group: u16,
}

impl fmt::Display for Portal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.address, self.group)
    }
}

pub struct Opened {
    pub device: Arc<dyn BlockDevice>,
    pub identity: Identity,
    /// What was kept of them.
    pub reservations: Reservations,
    /// `None`: no other gateway serves it. Where one does, and has the disk, `device` only tells of it.
    pub tenure: Option<Tenure>,
}

impl fmt::Debug for Opened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened").field("identity", &self.identity).finish_non_exhaustive()
    }
}
