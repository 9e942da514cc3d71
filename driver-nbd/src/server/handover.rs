//! Connections that go on in another process (docs/decisions/066-restart-in-place.md).
//!
//! T1: a connection is parked between two requests, when all that was taken from it is answered and written. So no request
//!     is with both servers, and none with neither.
//! T2: clients delay it by [`Limits::handover_time`](super::Limits) at most, devices by the grace of a shutdown. A connection that is not
//!     parked by then is closed, as by a crash.

use super::crowd::Party;
use super::export::Peer;
use super::flight::Flight;
use super::window::Window;
use super::{Export, OpenError, Server, Shared, connection, link::Link};
use crate::protocol::ReplyStyle;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::time::timeout;

/// A client's time is counted in so many looks rather than by the clock: while this process does not run, it is not the client that is slow.
const LOOKS: u32 = 50;

/// All that a server has in the kernel.
#[derive(Debug, Default)]
pub struct Handover {
    /// In the order in which they were made, for [`Listen::inherited`](super::Listen::inherited).
    pub listeners: Vec<OwnedFd>,
    pub connections: Vec<(OwnedFd, Parked)>,
}

/// All that a server knows of a connection at rest. Another version of the program reads it: fields may only be added, with defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parked {
    /// [`Export::name`]
    pub export: String,
    /// [`Export::grant`]
    pub grant: u64,
    pub peer: Peer,
    pub(super) style: ReplyStyle,
    /// Received and not looked at.
    pub(super) input: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error(transparent)]
    Refused(#[from] OpenError),
    #[error("its socket is of no use: {0}")]
    Socket(#[from] io::Error),
    #[error("there are too many connections")]
    TooMany,
}

impl Server {
    /// Ends the server without its clients noticing more than a pause. New ones wait in the listeners' backlogs. TLS sessions get what
    /// they are owed and are closed.
    pub async fn hand_over(&self) -> Handover {
        let Shared { limits, registry, .. } = &*self.shared;
        let mut listeners = Vec::new();
        for listener in self.shared.take_listeners() {
            listener.accepting.abort();
            // After this it starts no further handshake.
            let _ = listener.accepting.await;
            listeners.push(listener.socket);
        }
        // Meanwhile the others are served. Who is not done by then is closed.
        let _ = timeout(limits.handover_time, self.shared.handshakes.closed()).await;
        self.shared.park.send_replace(());
        if timeout(limits.shutdown_grace, registry.wait_until_empty()).await.is_err() {
            tracing::warn!(
                connections = registry.connections(),
                "NBD connections are closed: their devices do not answer"
            );
            registry.abort_all();
            registry.wait_until_empty().await;
        }
        let connections = std::mem::take(&mut *self.shared.parked.lock().expect("nobody panics with it"));
        Handover { listeners, connections }
    }

    /// Goes on with a connection of [`Server::hand_over`]. The caller has opened its export again.
    pub fn adopt(&self, socket: OwnedFd, parked: Parked, export: Arc<dyn Export>) -> Result<(), AdoptError> {
        let link = Link::of_socket(socket, parked.peer.origin)?;
        let party = Party::new(&parked.export, parked.peer.origin);
        let established = connection::Established::of_parked(&self.shared, parked, export)?;
        let shared = self.shared.clone();
        let spawn = |place| tokio::spawn(connection::transmit(shared, place, link, established)).abort_handle();
        if self.shared.registry.admit_established(party, spawn) { Ok(()) } else { Err(AdoptError::TooMany) }
    }
}

impl Shared {
    /// Resolves once connections are to be parked.
    pub(super) async fn parking(&self) {
        // It fails only without the sender, which is in `self`.
        let _ = self.parking.clone().changed().await;
    }

    pub(super) fn is_parking(&self) -> bool {
        self.parking.has_changed().unwrap_or(false)
    }

    /// Resolves when the connection's client has used up its time (T2).
    pub(super) async fn held_up(&self, flight: &Flight, window: &Window) {
        self.parking().await;
        let mut looks = 0;
        while looks < LOOKS {
            tokio::time::sleep(self.limits.handover_time / LOOKS).await;
            looks += u32::from(!flight.waits_for_device(window.held()));
        }
    }
}
