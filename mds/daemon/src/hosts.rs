//! The free space under each metadata node's data directory, for `ashlar health`. Peers send theirs with every Raft message.

use crate::store::SpaceStatus;
use ashlar_types::MdsId;
use ashlar_types::control::{HostSpace, MdsNode};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Far more than a group ever has.
const PEERS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Hosts {
    id: MdsId,
    own: Arc<SpaceStatus>,
    peers: Mutex<BTreeMap<MdsId, Option<HostSpace>>>,
}

impl Hosts {
    pub(crate) fn new(id: MdsId, own: Arc<SpaceStatus>) -> Hosts {
        Hosts { id, own, peers: Mutex::default() }
    }

    pub(crate) fn on_report(&self, peer: MdsId, host: Option<HostSpace>) {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        if peers.len() < PEERS_MAX || peers.contains_key(&peer) {
            peers.insert(peer, host);
        }
    }

    pub(crate) fn fill_in(&self, nodes: &mut [MdsNode]) {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        for node in nodes {
            node.host = if node.id == self.id { self.own.host() } else { peers.get(&node.id).copied().flatten() };
        }
    }
}
