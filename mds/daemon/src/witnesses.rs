//! Decides which nodes are witnesses, from the certificate on each node's Raft stream and the record of that host.
//! A node's own claim does not count, because the answer decides who receives keys.

use crate::caller::Caller;
use crate::node_thread::NodeHandle;
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::hosts::{HOSTS, Host};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::sites::SiteChange;
use ashlar_types::{MdsId, Name};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(500);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Far more than a group has during the life of a process.
const PEERS_MAX: usize = 1024;

pub(crate) fn is_witness_host(state: &ClusterState, name: &str) -> bool {
    let record = state.record(&format!("{HOSTS}{name}"));
    record.is_some_and(|record| serde_json::from_slice(&record.value).is_ok_and(|host: Host| host.is_witness))
}

pub(crate) fn has_witness_host(state: &ClusterState) -> bool {
    state.records_below(HOSTS).any(|(name, _)| is_witness_host(state, name))
}

pub(crate) struct Witnesses {
    node: NodeHandle,
    id: MdsId,
    pub(crate) includes_this_node: bool,
    /// `None` for a peer without TLS.
    hosts: Mutex<BTreeMap<MdsId, Option<Name>>>,
}

impl Witnesses {
    pub(crate) fn new(node: NodeHandle, id: MdsId, includes_this_node: bool) -> Witnesses {
        Witnesses { node, id, includes_this_node, hosts: Mutex::default() }
    }

    pub(crate) fn on_stream(&self, peer: MdsId, host: Option<Name>) {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        if hosts.len() < PEERS_MAX || hosts.contains_key(&peer) {
            hosts.insert(peer, host);
        }
    }

    /// Whether each node is a witness. Leaves out those that have not connected and are not recorded as one.
    pub(crate) async fn by_node(&self) -> Option<BTreeMap<MdsId, bool>> {
        let hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let own = (self.id, self.includes_this_node);
        let read = move |state: &ClusterState| {
            let mut nodes: BTreeMap<MdsId, bool> = state.sites().witnesses.iter().map(|id| (*id, true)).collect();
            for (id, host) in hosts {
                nodes.insert(id, host.is_some_and(|host| is_witness_host(state, host.as_str())));
            }
            nodes.extend([own]);
            nodes
        };
        self.node.inspect(read).await
    }

    /// A witness's reply to a request that needs keys. It waits briefly, because a witness hands the leadership over.
    pub(crate) async fn redirect(&self) -> ControlError {
        let mut published = self.node.published();
        let handover = async { published.wait_for(|now| !now.is_leader).await.ok().and_then(|now| now.leader.clone()) };
        match tokio::time::timeout(HANDOVER_TIMEOUT, handover).await {
            Ok(leader) => ControlError::NotLeader { leader },
            Err(_) => ControlError::Unavailable(
                "the witness leads the metadata service, and has no encryption keys; try again when a node in a site \
                 has taken over (`ashlar mds list`)"
                    .into(),
            ),
        }
    }

    /// Keeps the cluster's list of witnesses current while this node leads.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(PERIOD).await;
            let is_leader = self.node.published().borrow().is_leader;
            if is_leader {
                // It fails only while this node is overloaded or losing the leadership.
                self.record().await;
            }
        }
    }

    async fn record(&self) -> Option<()> {
        let recorded = self.node.inspect(|state| state.sites().witnesses.clone()).await?;
        let nodes = self.by_node().await?;
        if recorded.is_empty() && !nodes.values().any(|is_witness| *is_witness) {
            return None;
        }
        let ControlReply::MdsNodes(members) = self.ask(ControlRequest::MdsList).await? else { return None };
        for (node, is_witness) in nodes {
            // After a restore, the list still has the nodes of the old group.
            let is_witness = is_witness && members.iter().any(|member| member.id == node);
            if is_witness != recorded.contains(&node) {
                self.ask(ControlRequest::SiteChange(Box::new(SiteChange::Witness { node, is_witness }))).await?;
            }
        }
        Some(())
    }

    async fn ask(&self, request: ControlRequest) -> Option<ControlReply> {
        self.node.request(Caller::Enrolment, request).await.ok()?.ok()
    }
}
