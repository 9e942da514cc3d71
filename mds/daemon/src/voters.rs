//! The leader's part of `ashlar pool stretch --witness`: it removes the nodes that the command has named, so that both
//! sites have equally many. It waits for the witness, because two voters alone would tolerate no failure.

use crate::caller::Caller;
use crate::node_thread::NodeHandle;
use ashlar_health::sites::{self, SURPLUS_NODES};
use ashlar_health::{ProtectionCache, Snapshot};
use ashlar_types::MdsId;
use ashlar_types::control::ControlRequest;
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_wire_control::ControlClient;
use std::collections::BTreeSet;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(3);
/// In log entries. The group promotes a learner that is much further behind than this.
const BEHIND_MAX: u64 = 10;

pub(crate) async fn run(node: NodeHandle, client: ControlClient) {
    let cache = ProtectionCache::default();
    loop {
        tokio::time::sleep(PERIOD).await;
        let is_leader = node.published().borrow().is_leader;
        if is_leader {
            step(&node, &client, &cache).await;
        }
    }
}

/// Returns `None` if nothing could be done yet.
async fn step(node: &NodeHandle, client: &ControlClient, cache: &ProtectionCache) -> Option<()> {
    let due =
        node.inspect(|state| state.record(SURPLUS_NODES).filter(|_| !state.sites().witnesses.is_empty()).cloned());
    let record = due.await??;
    let named: BTreeSet<MdsId> = serde_json::from_slice(&record.value).ok()?;
    let snapshot = ashlar_health::gather(client, PERIOD, cache).await.ok().filter(is_ready)?;
    let surplus = sites::surplus_nodes(&snapshot).intersection(&named).next().copied();
    let request = match surplus {
        Some(node) => ControlRequest::MdsRemove { node },
        None => {
            let conditions = vec![Condition::At { key: record.key.clone(), revision: record.revision }];
            let change = RecordsChange { conditions, delete: vec![record.key], ..RecordsChange::default() };
            ControlRequest::RecordsChange(Box::new(change))
        }
    };
    node.request(Caller::Enrolment, request).await.ok()?.ok().map(drop)
}

fn is_ready(snapshot: &Snapshot) -> bool {
    snapshot.nodes.iter().all(|node| node.heard && node.behind <= BEHIND_MAX)
        && snapshot.nodes.iter().any(|node| sites::is_witness(&snapshot.view, node.id))
        && sites::names(&snapshot.view).all(|zone| !sites::nodes_in(snapshot, zone).is_empty())
}
