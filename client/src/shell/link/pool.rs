//! Finds the socket that a session can share.

use super::Link;
use super::socket::Socket;
use crate::core::ClientLimits;
use crate::shell::connection::{Dial, dial};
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

impl Destination {
    fn dial(&self, credentials: Option<&Credentials>) -> Dial {
        dial(self.target.clone(), self.tls, credentials.cloned())
    }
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
        is_shared: bool,
        credentials: Option<&Credentials>,
        limits: &ClientLimits,
    ) -> Link {
        let connect = |destination: &Destination, unheard| {
            let socket = Socket::new(destination.dial(credentials), &destination.target, is_shared, limits, unheard);
            Socket::join(&Arc::new(socket)).expect("a new socket has room")
        };
        if !is_shared {
            return connect(&destination, Arc::default());
        }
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
        let link = connect(&key.1, unheard.clone());
        sockets.newest.insert(key, Newest { socket: Arc::downgrade(&link.socket), unheard });
        link
    }
}
