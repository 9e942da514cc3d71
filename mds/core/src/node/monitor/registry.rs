//! Combines the stored records of daemons and disks with what this leader has heard since.

use super::crashes::recent;
use crate::node::MetadataNode;
use crate::state::{DaemonRecord, MediaRecord};
use ashlar_types::monitoring::DaemonState::{Silent, Stopped, Up};
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonState, MediaCounts};
use ashlar_types::{BootId, Duration, OsdId, Tick};
use std::collections::{BTreeMap, BTreeSet};

const SILENCE_MAX: Duration = Duration::from_millis(5000);
/// How long daemons get to find a new leader (N3).
const SEARCH_MAX: Duration = Duration::from_millis(10_000);
/// Raft peers need not search: the leader contacts them.
const PEER_SEARCH_MAX: Duration = Duration::from_millis(2000);
/// The last report of a stopped daemon is long stored after this time.
const LAST_REPORT_KEPT: Duration = Duration::from_millis(3_600_000);
const STOPPED_KEPT_SECONDS: u64 = 24 * 3600;

/// Gateways and API instances are known only through their reports.
pub(super) fn is_front_end(id: &DaemonId) -> bool {
    matches!(id.kind, DaemonKind::Gateway | DaemonKind::Api)
}

impl MetadataNode {
    pub(super) fn front_ends(&self) -> BTreeSet<&DaemonId> {
        self.state
            .monitoring()
            .daemons()
            .keys()
            .chain(self.monitor.heard.keys())
            .filter(|id| is_front_end(id))
            .collect()
    }

    pub(super) fn drop_old_reports(&mut self) {
        let ran = self.detector.ran();
        self.monitor.heard.retain(|_, heard| !heard.report.is_stopping || ran - heard.at < LAST_REPORT_KEPT);
    }

    pub(super) fn daemon_records(&self, now: u64) -> BTreeMap<DaemonId, DaemonRecord> {
        let mut records = BTreeMap::new();
        for node in self.members().ids() {
            let id = DaemonId::from(node);
            let state = if self.is_heard(node) { Up } else { self.state_of_unheard(&id, PEER_SEARCH_MAX) };
            let mut record = self.daemon_record(&id, state, now);
            record.info.address = self.address(node).unwrap_or_default().to_owned();
            records.insert(id, record);
        }
        for osd in self.state.osds_known() {
            let id = DaemonId::from(osd.id);
            let down = if self.state.can_be_up_again(osd.id) { Silent } else { Stopped };
            let mut record = self.daemon_record(&id, if osd.up { Up } else { down }, now);
            (record.boot, record.info.host, record.info.address) = (osd.boot, osd.host.clone(), osd.address.clone());
            records.insert(id, record);
        }
        for id in self.front_ends() {
            let heard = self.monitor.heard.get(id);
            let state = match heard {
                Some(heard) if heard.report.is_stopping => Stopped,
                Some(heard) if self.detector.ran() - heard.at < SILENCE_MAX => Up,
                Some(_) => Silent,
                None => self.state_of_unheard(id, SEARCH_MAX),
            };
            let record = self.daemon_record(id, state, now);
            let is_retired = state == Stopped && !record.info.has_failed_start();
            if !is_retired || heard.is_some() || now.saturating_sub(record.since) < STOPPED_KEPT_SECONDS {
                records.insert(id.clone(), record);
            }
        }
        records
    }

    fn state_of_unheard(&self, id: &DaemonId, grace: Duration) -> DaemonState {
        match self.state.monitoring().daemons().get(id).map_or(Up, |record| record.state) {
            Up if self.detector.ran() >= Tick(0) + grace => Silent,
            stored => stored,
        }
    }

    fn daemon_record(&self, id: &DaemonId, state: DaemonState, now: u64) -> DaemonRecord {
        let stored = self.state.monitoring().daemons().get(id);
        let since = stored.filter(|record| record.state == state).map_or(now, |record| record.since);
        let (info, boot, crashes) = match (self.monitor.heard.get(id), stored) {
            (Some(heard), _) => (heard.report.info.clone(), heard.report.boot, recent(&heard.crashes, now)),
            (None, Some(record)) => (record.info.clone(), record.boot, recent(&record.crashes, now)),
            (None, None) => (Default::default(), BootId(0), Vec::new()),
        };
        DaemonRecord { info, boot, state, since, crashes }
    }

    pub(super) fn media_records(&self) -> BTreeMap<OsdId, MediaRecord> {
        let records = self.state.osds_known().map(|osd| (osd.id, self.media_record(osd.id)));
        records.filter(|(_, record)| *record != MediaRecord::default()).collect()
    }

    fn media_record(&self, osd: OsdId) -> MediaRecord {
        let mut record = self.state.monitoring().media().get(&osd).copied().unwrap_or_default();
        let Some(heard) = self.monitor.heard.get(&osd.into()) else { return record };
        let report = &heard.report;
        let counted = if record.boot == report.boot { record.counted } else { MediaCounts::default() };
        let new = report.media.combine(counted, u64::saturating_sub);
        if new.total() > 0 {
            (record.boot, record.counted) = (report.boot, counted.combine(report.media, u64::max));
            record.errors.counts = record.errors.counts.combine(new, u64::saturating_add);
            record.errors.last_error_at = Some(heard.media_changed);
        }
        record.errors.smart_passed = report.smart_passed.or(record.errors.smart_passed);
        record
    }
}
