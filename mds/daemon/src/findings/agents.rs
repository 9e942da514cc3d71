//! The leader notices when a disk agent stops polling for tasks. The polls serve as heartbeats, and cost no log entry.

use crate::node_thread::NodeHandle;
use ashlar_health::findings::{AGENTS, is_silent};
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::hosts::{AGENT_TASKS, REVOKED};
use ashlar_trust::{Identity, Role};
use ashlar_types::control::ControlRequest;
use ashlar_types::records::{Record, RecordsChange};
use ashlar_wire_control::{ControlClient, records};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(5);
/// An agent does not poll while it changes a disk.
const MISSES_MAX: u32 = 12;

/// The hosts whose agent has polled in this period.
#[derive(Default)]
pub(crate) struct Polls(Mutex<BTreeSet<String>>);

impl Polls {
    pub(crate) fn on_request(&self, who: Option<&Identity>, request: &ControlRequest) {
        if let (Some(who), ControlRequest::RecordsOf { prefix, .. }) = (who, request)
            && who.role == Role::Osd
            && prefix.starts_with(AGENT_TASKS)
        {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(who.name.to_string());
        }
    }

    fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

pub(crate) async fn run(polls: Arc<Polls>, node: NodeHandle, client: ControlClient) {
    let mut misses: BTreeMap<String, u32> = BTreeMap::new();
    loop {
        tokio::time::sleep(PERIOD).await;
        let (polled, before) = (polls.take(), std::mem::take(&mut misses));
        let is_leader = node.published().borrow().is_leader;
        if !is_leader {
            continue;
        }
        for (host, record, is_revoked) in node.inspect(agents).await.unwrap_or_default() {
            let has_polled = polled.contains(&host);
            let missed = if has_polled { 0 } else { before.get(&host).map_or(1, |count| count.saturating_add(1)) };
            misses.insert(host, missed);
            let has_changed = if is_silent(&record) { has_polled } else { missed >= MISSES_MAX };
            let change = match is_revoked {
                true => Some(RecordsChange { delete: vec![record.key], ..RecordsChange::default() }),
                false if has_changed => records::put(record.key.as_str(), Some(record.revision), &has_polled).ok(),
                false => None,
            };
            if let Some(change) = change {
                // The next period repeats a change that fails.
                let _ = records::change(&client, change).await;
            }
        }
    }
}

/// Each agent's host and record, and whether the host has been revoked or removed since.
fn agents(state: &ClusterState) -> Vec<(String, Record, bool)> {
    let agents = state.records_below(AGENTS).map(|(host, record)| {
        let is_revoked = state.record(&format!("{REVOKED}{host}")).is_some_and(|it| it.revision > record.revision);
        (host.to_owned(), record.clone(), is_revoked)
    });
    agents.collect()
}
