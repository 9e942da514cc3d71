//! Finds the socket that a session can share.

use super::Link;
use super::socket::Socket;
use crate::core::ClientLimits;
use crate::shell::connection::dial;
use crate::shell::same_host::Target;
use ashlar_trust::Credentials;
use ashlar_types::capability::TlsScope;
use std::collections::HashMap;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::runtime::{self, Handle};

/// Where a link leads, and how.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::shell) struct Destination {
    pub target: Target,
    pub tls: TlsScope,
}

/// The shared sockets of a process: one for each runtime and OSD process.
#[derive(Default)]
pub(in crate::shell) struct SocketPool(Mutex<Sockets>);

#[derive(Default)]
struct Sockets {
    newest: HashMap<(runtime::Id, Destination), Newest>,
    /// Entries of closed sockets are removed whenever the table has doubled.
    prune_at: usize,
}

#[derive(Default)]
struct Newest {
    socket: Weak<Socket>,
    /// The number of sockets since the last one that received anything.
    unheard: Arc<AtomicU32>,
}

impl SocketPool {
    /// Opens a link for a session that runs on the current runtime.
    pub(in crate::shell) fn open(
        &self,
        destination: Destination,
        credentials: Option<&Credentials>,
        limits: &ClientLimits,
    ) -> Link {
        let key = (Handle::current().id(), destination);
        let mut sockets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(link) = sockets.newest.get(&key).and_then(|newest| Socket::join(&newest.socket.upgrade()?)) {
            return link;
        }
        let unheard = sockets.newest.remove(&key).unwrap_or_default().unheard;
        if sockets.newest.len() >= sockets.prune_at {
            sockets.newest.retain(|_, newest| newest.socket.strong_count() > 0);
            sockets.prune_at = 2 * sockets.newest.len();
        }
        let Destination { target, tls } = &key.1;
        let socket = Socket::new(dial(target.clone(), *tls, credentials.cloned()), target, limits, unheard.clone());
        let link = Socket::join(&Arc::new(socket)).expect("a new socket has room");
        sockets.newest.insert(key, Newest { socket: Arc::downgrade(&link.socket), unheard });
        link
    }
}
