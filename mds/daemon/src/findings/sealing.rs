//! Reports this node's trouble with the sealing key. It is a task of its own, because a report can wait long for a
//! leader, and the key must be provided meanwhile.

use crate::node_thread::NodeHandle;
use crate::sealing::Sealing;
use ashlar_health::findings::{SEALING, SealingTrouble};
use ashlar_health::text::name_some;
use ashlar_mds_core::state::ClusterState;
use ashlar_types::MdsId;
use ashlar_types::iscsi::{IscsiTarget, TARGETS};
use ashlar_types::records::{Record, RecordsChange};
use ashlar_wire_control::{ControlClient, records};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::sync::watch;

const PERIOD: Duration = Duration::from_secs(5);

/// `failure` has the lasting error of `keys::sealing_key`, if there is one.
pub(crate) async fn run(id: MdsId, node: NodeHandle, client: ControlClient, failure: watch::Receiver<Option<String>>) {
    let Some(key) = client.credentials().map(|own| format!("{SEALING}{}", own.identity().name)) else { return };
    let mut verified_key = None;
    loop {
        tokio::time::sleep(PERIOD).await;
        let failure = failure.borrow().clone();
        let cause = match failure {
            Some(error) => Some(format!("cannot provide the sealing key: {error}")),
            None => closed_targets(&node, &mut verified_key).await,
        };
        report(&node, &client, &key, cause.map(|cause| SealingTrouble { node: id, cause })).await;
    }
}

/// Names the targets that were sealed under a lost key. Once there are none, none can appear until the key changes.
async fn closed_targets(node: &NodeHandle, verified_key: &mut Option<String>) -> Option<String> {
    let key = node.inspect(Sealing::of).await??.key;
    if verified_key.as_ref() == Some(&key) || node.sealer().get(&key).is_none() {
        return None;
    }
    let read = |state: &ClusterState| state.records_below(TARGETS).map(|(_, record)| record.clone()).collect();
    let targets: Vec<Record> = node.inspect(read).await?;
    let closed = targets.iter().filter_map(|record| node.sealer().closed_part(record));
    let closed: Vec<IscsiTarget> = closed.filter_map(|public| serde_json::from_slice(public).ok()).collect();
    // A witness may have forgotten the key meanwhile.
    node.sealer().get(&key)?;
    if closed.is_empty() {
        *verified_key = Some(key);
        return None;
    }
    let volumes = name_some(closed.iter().map(|target| &target.volume_name));
    Some(format!("lacks an earlier sealing key, so no host can log in to these volumes: {volumes}"))
}

/// Changes the record `key` only if it differs. The next period repeats a report that fails.
pub(crate) async fn report<T: Serialize + DeserializeOwned + PartialEq>(
    node: &NodeHandle,
    client: &ControlClient,
    key: &str,
    trouble: Option<T>,
) -> Option<()> {
    let wanted = key.to_owned();
    let record = node.inspect(move |state| state.record(&wanted).cloned()).await?;
    if trouble == record.as_ref().and_then(|record| serde_json::from_slice::<T>(&record.value).ok()) {
        return Some(());
    }
    let change = match trouble {
        Some(trouble) => records::put(key, record.map(|record| record.revision), &trouble).ok()?,
        None => RecordsChange { delete: vec![record?.key], ..RecordsChange::default() },
    };
    records::change(client, change).await.ok().map(drop)
}
