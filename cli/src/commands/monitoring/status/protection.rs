//! The summary of mirrors and schedules in `ashlar status`.

use crate::style;
use ashlar_health::mirrors::{self, LinkState, MirrorPeer};
use ashlar_health::text::utc;
use ashlar_health::{Snapshot, schedules};
use ashlar_types::rounded_duration;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::{self, Display};

#[derive(Clone, Serialize)]
pub struct Summary {
    mirror_peers: Vec<MirrorPeer>,
    schedules: Schedules,
}

#[derive(Clone, Serialize)]
struct Schedules {
    total: usize,
    states: BTreeMap<&'static str, u64>,
    next_run_at: Option<u64>,
}

impl Summary {
    pub fn of(snapshot: &Snapshot) -> Summary {
        let all = &snapshot.protection.schedules;
        let states =
            schedules::count_states(&snapshot.protection).into_iter().filter(|(_, count)| *count > 0).collect();
        let next_run_at = all.iter().filter_map(|schedule| schedule.next_run_at()).min();
        Summary {
            mirror_peers: mirrors::peers(snapshot),
            schedules: Schedules { total: all.len(), states, next_run_at },
        }
    }
}

/// A line for each peer and one for the schedules, or nothing in a cluster without them.
impl Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (nth, peer) in self.mirror_peers.iter().enumerate() {
            writeln!(f, "{:8} {}", if nth == 0 { "mirrors" } else { "" }, describe_peer(peer))?;
        }
        if let Schedules { total: 1.., states, next_run_at } = &self.schedules {
            let next = next_run_at.map(|at| format!("; the next run is due at {}", utc(at))).unwrap_or_default();
            writeln!(f, "schedule {}{next}", describe_states(states))?;
        }
        Ok(())
    }
}

fn describe_peer(peer: &MirrorPeer) -> String {
    let link = match peer.state {
        LinkState::Connecting => "connecting".to_owned(),
        LinkState::Connected => "connected".to_owned(),
        LinkState::Unreachable => style::warning("unreachable"),
        LinkState::NotRunning => style::warning("mirroring is not running"),
    };
    let mut parts = vec![describe_states(&peer.states), format!("{} primary here", peer.primaries)];
    parts.extend(peer.lag_seconds_max.map(|lag| format!("achieved RPO {}", rounded_duration(lag.ceil() as u64))));
    if peer.rpo_missed > 0 {
        parts.push(style::warning(format!("{} over the RPO", peer.rpo_missed)));
    }
    format!("peer {} ({link}): {}", peer.name, parts.join("; "))
}

fn describe_states(states: &BTreeMap<impl Display, u64>) -> String {
    states.iter().map(|(state, count)| format!("{count} {state}")).collect::<Vec<_>>().join(", ")
}
