//! Connections that go on in another process (docs/decisions/066-restart-in-place.md).
//!
//! T1: a connection is parked between two requests, when all that was taken from it is answered and written. So no request
//!     is with both servers, and none with neither.
//! T2: clients delay it by [`Limits::handover_time`](super::Limits) while it is prepared and again at each parking, devices by the grace
//!     of a shutdown at each parking. A connection that is not parked by then is closed, as by a crash.
//! T3: who is stuck in a message when it begins is waited for while the others are served. Only who stops later keeps them waiting.
//! T4: so are the connections of exports that the caller knows to be slow: [`Server::park_exports`].

use super::crowd::Party;
use super::export::{Origin, Peer};
use super::flight::InFlight;
use super::source::Source;
use super::window::Window;
use super::{Export, OpenError, Server, Shared, connection, link::Link};
use crate::protocol::ReplyStyle;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

/// A client's time is counted in so many looks rather than by the clock: while this process does not run, it is not the client that is slow.
const LOOKS: u32 = 50;
/// Between two looks whether a client has gone on, which the hand-over waits for.
const LOOK_MAX: Duration = Duration::from_millis(20);

/// All that a server has in the kernel.
#[derive(Debug, Default)]
pub struct Handover {
    /// In the order in which they were made, for [`Listen::inherited`](super::Listen::inherited).
    pub listeners: Vec<OwnedFd>,
    pub connections: Vec<(OwnedFd, Parked)>,
    /// How many connections were closed because their volumes did not respond.
    pub lost: usize,
}

/// All that a server knows of a connection at rest. Another version of the program reads it: fields may only be added, with defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parked {
    /// [`Export::name`]
    pub export: String,
    /// [`Export::asked`]. It is empty if the predecessor is older than version 0.5.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub asked: String,
    /// [`Export::grant`]
    pub grant: u64,
    pub peer: Peer,
    pub(super) style: ReplyStyle,
    /// Received and not looked at.
    pub(super) input: Vec<u8>,
}

impl Parked {
    /// Asks the kernel for [`Peer::source`] again, which is not handed over.
    pub fn find_source(&mut self, socket: impl AsFd) {
        self.peer.source = match self.peer.origin {
            Origin::Tcp(_) => Source::of_tcp(socket.as_fd()),
            Origin::Unix { user } => Source::of_inherited_unix(socket, user),
        };
    }
}

#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error(transparent)]
    Refused(#[from] OpenError),
    #[error("the connection's socket is unusable: {0}")]
    Socket(#[from] io::Error),
    #[error("there are too many connections")]
    TooMany,
}

/// Whose connections are to be parked. It only grows.
#[derive(Debug, Default)]
pub(super) struct Parking {
    is_all: bool,
    exports: BTreeSet<String>,
}

impl Parking {
    fn includes(&self, export: &str) -> bool {
        self.is_all || self.exports.contains(export)
    }
}

impl Server {
    /// The part of [`Server::hand_over`] in which established clients are still served (T3), for a caller that has others to pause with them.
    /// Nobody is accepted from now on.
    pub async fn prepare_hand_over(&self) {
        let shared = &*self.shared;
        if *shared.preparing.borrow() {
            return;
        }
        // First, so that who is closed comes back to the successor, whose barrier is behind what it has left at the device.
        for listener in shared.take_listeners() {
            listener.accepting.abort();
            // After this it starts no further handshake.
            let _ = listener.accepting.await;
            shared.resting.lock().expect("nobody panics with it").push(listener.socket);
        }
        shared.preparing.send_replace(true);
        // Who is not done by then is closed when the others are parked.
        let _ = timeout(shared.limits.handover_time, shared.handshakes.closed()).await;
        shared.preparing.closed().await;
    }

    /// Parks the connections of these exports, by [`Export::name`], while the others are served (T4). [`Server::hand_over`] has to follow.
    pub async fn park_exports(&self, exports: &BTreeSet<String>) {
        let Shared { limits, registry, park, .. } = &*self.shared;
        self.prepare_hand_over().await;
        park.send_modify(|parking| parking.exports.extend(exports.iter().cloned()));
        if timeout(limits.shutdown_grace, registry.wait_until_none_of(exports)).await.is_err() {
            self.count_lost(registry.abort_those_of(exports));
        }
    }

    /// Ends the server without its clients noticing more than a pause. New ones wait in the listeners' backlogs. TLS sessions get what
    /// they are owed and are closed.
    pub async fn hand_over(&self) -> Handover {
        let Shared { limits, registry, .. } = &*self.shared;
        self.prepare_hand_over().await;
        let listeners = std::mem::take(&mut *self.shared.resting.lock().expect("nobody panics with it"));
        self.shared.park.send_modify(|parking| parking.is_all = true);
        if timeout(limits.shutdown_grace, registry.wait_until_empty()).await.is_err() {
            self.count_lost(registry.connections());
            registry.abort_all();
            registry.wait_until_empty().await;
        }
        let connections = std::mem::take(&mut *self.shared.parked.lock().expect("nobody panics with it"));
        Handover { listeners, connections, lost: self.shared.lost.load(Ordering::Relaxed) }
    }

    fn count_lost(&self, connections: usize) {
        tracing::warn!(connections, "closing NBD connections whose volumes do not respond");
        self.shared.lost.fetch_add(connections, Ordering::Relaxed);
    }

    /// Goes on with a connection of [`Server::hand_over`]. The caller has opened its export again.
    pub fn adopt(&self, socket: OwnedFd, parked: Parked, export: Arc<dyn Export>) -> Result<(), AdoptError> {
        let link = Link::from_socket(socket, parked.peer.origin)?;
        let party = Party::new(&parked.export, parked.peer.origin);
        let established = connection::Established::of_parked(&self.shared, parked, export)?;
        let shared = self.shared.clone();
        let spawn = |place| tokio::spawn(connection::transmit(shared, place, link, established)).abort_handle();
        if self.shared.registry.admit_established(party, spawn) { Ok(()) } else { Err(AdoptError::TooMany) }
    }
}

impl Shared {
    /// Resolves once the export's connections are to be parked; without one, once all are.
    pub(super) async fn parking(&self, export: Option<&str>) {
        let is_due = |parking: &Parking| export.map_or(parking.is_all, |export| parking.includes(export));
        // It fails only without the sender, which is in `self`.
        let _ = self.parking.clone().wait_for(is_due).await;
    }

    pub(super) fn is_parking(&self, export: &str) -> bool {
        self.parking.has_changed().unwrap_or(false) && self.parking.borrow().includes(export)
    }

    /// Resolves when the connection's client has used up its time (T2).
    pub(super) async fn held_up(&self, export: &str, flight: &InFlight, window: &Window) {
        if self.is_stuck(flight).await {
            return;
        }
        self.parking(Some(export)).await;
        let mut looks = 0;
        while looks < LOOKS {
            tokio::time::sleep(self.limits.handover_time / LOOKS).await;
            looks += u32::from(!flight.waits_for_device(window.deferred()));
        }
    }

    /// Once a hand-over is prepared: whether a message in which the client has halted does not end in time (T3).
    async fn is_stuck(&self, flight: &InFlight) -> bool {
        let mut preparing = self.preparing.subscribe();
        // It fails only without the sender, which is in `self`.
        let _ = preparing.wait_for(|is_preparing| *is_preparing).await;
        let halts = [&flight.reader_wait, &flight.writer_wait].map(|halts| (halts, halts.current()));
        let (look, mut waited) = ((self.limits.handover_time / LOOKS).min(LOOK_MAX), Duration::ZERO);
        while halts.iter().any(|(halts, first)| first.is_some() && halts.current() == *first) {
            if waited >= self.limits.handover_time {
                return true;
            }
            tokio::time::sleep(look).await;
            waited += look;
        }
        false
    }
}
