//! Finds the mirrors whose volumes have a writer but were not written (docs/internals/mirroring.md#idle-volumes).
//! The evidence is only in the leader's memory. Without it, a mirror counts as changed.

use super::MetadataNode;
use crate::state::{ClusterState, UnsentLayers};
use ashlar_types::control::{IdleProbe, IdleReport, ProbeStamp, control_delay};
use ashlar_types::mirror::{MirrorId, MirrorList};
use ashlar_types::{Duration, LayerId, OsdId, PoolId, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// Evidence is normally less than a second old. The limit leaves time for a transfer within the lowest RPO.
const EVIDENCE_AGE_MAX: Duration = Duration::from_millis(2000);
/// How often the watched layers follow the state, however many OSDs report.
const REFRESH_INTERVAL: Duration = Duration::from_millis(400);

#[derive(Default)]
pub(super) struct IdleMirrors {
    term: u64,
    version: u64,
    refresh_at: Tick,
    mirrors: BTreeMap<MirrorId, Watched>,
    /// The layers of this version.
    layers: BTreeMap<LayerId, MirrorId>,
    reports: BTreeMap<OsdId, IdleReport>,
}

struct Watched {
    unsent: UnsentLayers,
    /// Every probe from this version on has named its layers, until one of them was written.
    since: u64,
    is_written: bool,
}

/// What the primaries of all PGs of a pool have answered.
struct Evidence {
    oldest: ProbeStamp,
    unchecked: BTreeSet<LayerId>,
}

impl MetadataNode {
    pub(super) fn on_idle_report(&mut self, report: IdleReport) -> IdleProbe {
        self.idle.in_term(self.raft.raft.term).on_report(self.now, &self.state, report)
    }

    /// The list must come from a confirmed read, so that no PG has a later epoch than the state shows.
    pub(super) fn remove_idle_mirrors(&mut self, list: &mut MirrorList) {
        self.idle.in_term(self.raft.raft.term).remove_from(self.now, &self.state, list);
    }
}

impl IdleMirrors {
    fn in_term(&mut self, term: u64) -> &mut IdleMirrors {
        if self.term != term {
            *self = IdleMirrors { term, ..IdleMirrors::default() };
        }
        self
    }

    fn on_report(&mut self, now: Tick, state: &ClusterState, mut report: IdleReport) -> IdleProbe {
        let answered = report.stamp;
        let is_ours = answered.term == self.term && answered.version <= self.version && answered.sent_at <= now;
        if is_ours && state.is_present(report.osd, report.boot) {
            for id in std::mem::take(&mut report.written).iter().filter_map(|layer| self.layers.get(layer)) {
                self.mirrors.entry(*id).and_modify(|watched| watched.is_written = true);
            }
            report.pgs.sort_unstable();
            self.reports.insert(report.osd, report);
        }
        if now >= self.refresh_at {
            self.refresh_at = now + REFRESH_INTERVAL;
            self.refresh(state);
        }
        let stamp = ProbeStamp { term: self.term, version: self.version, sent_at: now };
        let has_layers = is_ours && answered.has_layers_of(&stamp);
        IdleProbe { stamp, layers: (!has_layers).then(|| self.layers.keys().copied().collect()) }
    }

    fn refresh(&mut self, state: &ClusterState) {
        let (writable, next) = (state.writable_mirrors(), self.version + 1);
        let before = self.layers.len();
        self.mirrors.retain(|id, watched| {
            let is_current = writable.contains(id) && state.has_same_unsent_layers(*id, &watched.unsent);
            if !is_current || watched.is_written {
                watched.unsent.layers.drain(..).for_each(|layer| _ = self.layers.remove(&layer));
            }
            is_current
        });
        if self.layers.len() != before {
            self.version = next;
        }
        for id in writable {
            if !self.mirrors.contains_key(id)
                && let Some(unsent) = state.unsent_layers(*id)
            {
                self.layers.extend(unsent.layers.iter().map(|layer| (*layer, *id)));
                self.mirrors.insert(*id, Watched { unsent, since: next, is_written: false });
                self.version = next;
            }
        }
    }

    fn remove_from(&self, now: Tick, state: &ClusterState, list: &mut MirrorList) {
        let mut pools = BTreeMap::new();
        let mut idle_until = |id: MirrorId| {
            let Watched { unsent, since, is_written } = self.mirrors.get(&id)?;
            if *is_written || !state.has_same_unsent_layers(id, unsent) {
                return None;
            }
            unsent.pools.iter().try_fold(now, |until, pool| {
                let evidence = pools.entry(*pool).or_insert_with(|| self.evidence(now, state, *pool)).as_ref()?;
                let is_checked = unsent.layers.iter().all(|layer| !evidence.unchecked.contains(layer));
                (is_checked && evidence.oldest.version >= *since).then(|| until.min(evidence.oldest.sent_at))
            })
        };
        let mut oldest = now;
        list.changed.retain(|id| idle_until(*id).inspect(|until| oldest = oldest.min(*until)).is_none());
        list.changed_delay_ms = (now - oldest).as_micros().div_ceil(1000);
    }

    /// An active primary has every write that was acknowledged up to its epoch (R1, R4), and it looked for them after the
    /// probe was sent.
    fn evidence(&self, now: Tick, state: &ClusterState, pool: PoolId) -> Option<Evidence> {
        let mut reports = BTreeMap::new();
        for config in state.pool_configs(pool) {
            let report = self.reports.get(&config.primary?).filter(|report| report.boot == config.primary_boot)?;
            report.pgs.binary_search(&(config.pg, config.epoch)).ok()?;
            reports.insert(report.osd, report);
        }
        let oldest = reports.values().map(|report| report.stamp).min_by_key(|stamp| (stamp.sent_at, stamp.version))?;
        let unchecked = reports.values().flat_map(|report| &report.unchecked).copied().collect();
        let delay = control_delay(state.osd_count());
        (now - oldest.sent_at <= EVIDENCE_AGE_MAX + delay + delay).then_some(Evidence { oldest, unchecked })
    }
}
