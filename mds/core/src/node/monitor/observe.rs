//! Compares the cluster with the stored monitoring data once a second, and proposes the differences with their events.
//! A cluster in which nothing changes gets one log entry an hour, for the capacity sample.

use crate::node::MetadataNode;
use crate::state::{Command, DaemonRecord, Notice, Observation};
use ashlar_types::Tick;
use ashlar_types::monitoring::EventSeverity::{Info, Warning};
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonState};
use std::collections::BTreeMap;

/// Bounds each list in a log entry. The remaining differences follow a second later.
const CHANGES_MAX: usize = 256;

impl MetadataNode {
    pub(in crate::node) fn on_monitor_timer(&mut self, now: Tick, unix_ms: u64) {
        self.monitor.clock = Some((now, unix_ms));
        self.drop_old_reports();
        self.observe(unix_ms / 1000);
    }

    /// Health shows media errors before they are stored. A request to clear them must follow them in the log.
    pub(in crate::node) fn store_reports(&mut self, now: Tick) {
        if let Ok(unix_ms) = self.monitor.unix_ms(now) {
            self.observe(unix_ms / 1000);
        }
    }

    pub(super) fn observe(&mut self, at: u64) {
        // R18: metadata that may have been rolled back stays as it is.
        if self.check_up_to_date().is_err() || self.check_current().is_err() {
            return;
        }
        let observation = Box::new(self.observation(at));
        if *observation != Observation::default() {
            self.propose_own(Command::Observed { version: self.state.monitoring().version(), at, observation });
        }
    }

    fn observation(&self, now: u64) -> Observation {
        let stored = self.state.monitoring();
        let daemons = changes(stored.daemons(), &self.daemon_records(now));
        let mut facts = self.state.conditions(now, self.config.id, self.term());
        let conditions = changes(stored.conditions(), &facts.current);
        // Daemons come first, since they are usually the cause of the rest.
        let of_daemons =
            daemons.iter().filter_map(|(id, new)| daemon_event(id, stored.daemons().get(id), new.as_ref()));
        let of_conditions = conditions.iter().filter_map(|(key, new)| match (stored.conditions().get(key), new) {
            (Some(old), Some(new)) if old.value == new.value => None,
            (old, None) => old?.ending.clone(),
            (_, Some(_)) => facts.announcements.remove(key),
        });
        let events = of_daemons.chain(of_conditions).collect();
        let media = changes(stored.media(), &self.media_records());
        Observation { daemons, media, conditions, events, sample: self.state.capacity_sample(now, self.osd_usage()) }
    }
}

fn changes<K: Ord + Clone, V: PartialEq + Clone>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> Vec<(K, Option<V>)> {
    let removed = old.keys().filter(|key| !new.contains_key(key));
    let changed = new.iter().filter(|(key, value)| old.get(key) != Some(value)).map(|(key, _)| key);
    removed.chain(changed).take(CHANGES_MAX).map(|key| (key.clone(), new.get(key).cloned())).collect()
}

fn daemon_event(id: &DaemonId, old: Option<&DaemonRecord>, new: Option<&DaemonRecord>) -> Option<Notice> {
    let (severity, change, what) = match (old, new) {
        (_, None) if super::registry::is_front_end(id) => return None,
        (_, None) => (Info, "removed", "was removed"),
        (_, Some(new)) if new.info.has_failed_start() && old.is_none_or(|old| !old.info.has_failed_start()) => {
            (Warning, "down", "failed to start")
        }
        (Some(old), Some(new)) if old.state == new.state => {
            // Raft hears a metadata node before its first report arrives, so each return would count twice.
            if new.state != DaemonState::Up || id.kind == DaemonKind::Mds || old.boot == new.boot {
                return None;
            }
            (Info, "restarted", "has restarted")
        }
        (_, Some(new)) => match new.state {
            DaemonState::Up => (Info, "up", "is up"),
            DaemonState::Stopped => (Info, "stopped", "was stopped"),
            DaemonState::Silent => (Warning, "down", "is not responding"),
        },
    };
    let host = &new.or(old)?.info.host;
    let name = match id.kind {
        DaemonKind::Mds | DaemonKind::Osd => id.to_string(),
        DaemonKind::Gateway if id.name.starts_with("gateway") => id.name.clone(),
        DaemonKind::Gateway => format!("gateway {}", id.name),
        DaemonKind::Api => format!("API instance {}", id.name),
    };
    let message = if host.is_empty() { format!("{name} {what}") } else { format!("{name} on {host} {what}") };
    Some(Notice::new(severity, &format!("{}_{change}", id.kind.word()), id, message))
}
