//! Bounds the inbound connections.
//! L1: only connections on which the core has welcomed a client count against the limit, so other OSDs always have room.
//! L2: a connection that has not been welcomed yet could be an OSD's. Too many of them evict the oldest, never the newest.

use super::{Core, Shell};
use crate::counters::add;
use ashlar_types::{Duration, Tick};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

const UNWELCOMED_MAX: usize = 1024;
/// Descriptors for other OSDs, handshakes and connections that are not welcomed yet.
const RESERVED_DESCRIPTORS: u64 = 8192;
/// A refused client retries several times a second.
const WARN_EVERY: Duration = Duration::from_millis(10_000);

#[derive(Debug)]
pub(crate) struct ConnectionLimit {
    clients_max: usize,
    unwelcomed_max: usize,
    /// Connections by their numbers, which rise.
    clients: BTreeSet<u64>,
    unwelcomed: BTreeSet<u64>,
    warn_at: Tick,
}

impl ConnectionLimit {
    /// Lowers the `configured` limit if the process may not open that many `descriptors`.
    pub(crate) fn new(configured: usize, descriptors: u64) -> ConnectionLimit {
        let reserved = RESERVED_DESCRIPTORS.min(descriptors / 2);
        let clients_max = configured.min(usize::try_from(descriptors - reserved).unwrap_or(usize::MAX));
        if clients_max < configured {
            tracing::info!(
                configured,
                effective = clients_max,
                descriptors,
                "the open file limit lowers `client_connections_max`; raise `LimitNOFILE` to allow more clients"
            );
        }
        let unwelcomed_max = UNWELCOMED_MAX.min(reserved as usize / 4);
        let (clients, unwelcomed) = Default::default();
        ConnectionLimit { clients_max, unwelcomed_max, clients, unwelcomed, warn_at: Tick(0) }
    }

    pub(super) fn clients_max(&self) -> u64 {
        self.clients_max as u64
    }
}

impl<C: Core> Shell<C> {
    /// L2.
    pub(super) fn count_accepted(&mut self, key: u64) {
        if self.limit.unwelcomed.len() >= self.limit.unwelcomed_max
            && let Some(oldest) = self.limit.unwelcomed.pop_first()
        {
            self.report_refusal(oldest, "too many connections have sent no valid hello");
            self.end(oldest, "evicted");
        }
        self.limit.unwelcomed.insert(key);
    }

    /// L1. Returns false if the connection had to be closed.
    pub(super) fn count_welcomed(&mut self, key: u64, is_client: bool) -> bool {
        if !self.limit.unwelcomed.remove(&key) || !is_client {
            return true;
        }
        if self.limit.clients.len() >= self.limit.clients_max {
            self.report_refusal(key, "too many clients are connected; raise `client_connections_max`");
            self.end(key, "too many clients");
            return false;
        }
        self.limit.clients.insert(key);
        self.publish_client_count();
        true
    }

    pub(super) fn count_closed(&mut self, key: u64) {
        self.limit.unwelcomed.remove(&key);
        self.limit.clients.remove(&key);
        self.publish_client_count();
    }

    fn publish_client_count(&self) {
        self.shared.counters.client_connections.store(self.limit.clients.len() as u64, Ordering::Relaxed);
    }

    pub(super) fn report_refusal(&mut self, key: u64, why: &str) {
        let total = &self.shared.counters.connections_refused_total;
        add(total, 1);
        if self.now >= self.limit.warn_at {
            self.limit.warn_at = self.now + WARN_EVERY;
            tracing::warn!(
                osd = self.osd.0,
                peer = self.connections.get(&key).map(|connection| connection.peer.as_str()),
                clients = self.limit.clients.len(),
                refused = total.load(Ordering::Relaxed),
                "refused a connection: {why}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_open_file_limit_is_divided_between_clients_and_osds() {
        let limits = [1024, 20_000, 524_288, u64::MAX].map(|descriptors| ConnectionLimit::new(16_384, descriptors));
        let found = limits.map(|limit| (limit.clients_max, limit.unwelcomed_max));
        assert_eq!(found, [(512, 128), (11_808, 1024), (16_384, 1024), (16_384, 1024)]);
    }
}
