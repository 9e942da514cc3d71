//! Tests the paths between the witness and the other nodes. Followers do not talk to each other, so a broken path would
//! otherwise show only when the leader's site fails.

use crate::node_thread::NodeHandle;
use ashlar_health::findings::{BrokenPaths, PATHS};
use ashlar_mds_core::state::ClusterState;
use ashlar_types::MdsId;
use ashlar_types::control::{ControlRequest, MdsNode};
use ashlar_wire_control::{ControlClient, Security, dial, records};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(5);
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const FAILURES_MAX: u32 = 3;

pub(crate) async fn run(id: MdsId, node: NodeHandle, client: ControlClient) {
    let mut failures = BTreeMap::new();
    loop {
        tokio::time::sleep(PERIOD).await;
        check(id, &node, &client, &mut failures).await;
    }
}

/// Returns `None` without a witness or a leader.
async fn check(
    id: MdsId,
    node: &NodeHandle,
    client: &ControlClient,
    failures: &mut BTreeMap<MdsId, u32>,
) -> Option<()> {
    let own = client.credentials()?.clone();
    let key = format!("{PATHS}{}", own.identity().name);
    let wanted = key.clone();
    let read = move |state: &ClusterState| (state.sites().witnesses.clone(), state.record(&wanted).cloned());
    let (witnesses, record) = node.inspect(read).await.filter(|(witnesses, _)| !witnesses.is_empty())?;
    let recorded = record.as_ref().and_then(|record| serde_json::from_slice::<BrokenPaths>(&record.value).ok());
    let recorded = recorded.filter(|it| it.from == id).map(|it| it.to).unwrap_or_default();

    let mut peers: Vec<MdsNode> = client.call(ControlRequest::MdsList).await.ok()?;
    peers.retain(|peer| peer.heard && witnesses.contains(&peer.id) != witnesses.contains(&id));
    let (security, before, mut to) = (Security::Member(own), std::mem::take(failures), BTreeSet::new());
    for peer in peers {
        if !matches!(tokio::time::timeout(DIAL_TIMEOUT, dial(&peer.address, &security)).await, Ok(Ok(_))) {
            let count = before.get(&peer.id).map_or(1, |count| count.saturating_add(1));
            failures.insert(peer.id, count);
            to.extend((count >= FAILURES_MAX || recorded.contains(&peer.id)).then_some(peer.id));
        }
    }
    if to != recorded {
        let change = records::put(&key, record.map(|it| it.revision), &BrokenPaths { from: id, to }).ok()?;
        records::change(client, change).await.ok()?;
    }
    Some(())
}
