//! Purges what is expendable (state/volumes/deletion/expendable.rs), oldest first, before an OSD is nearly full or a limit is reached. The
//! checks for room count that space as free. A write that outruns the purge is retried (osd/core/src/space_wait.rs).

use super::MetadataNode;
use super::detector::Heard;
use crate::state::{Candidates, Expendable};
use ashlar_types::control::{ControlError, ControlRequest, OsdUsage};
use ashlar_types::{BLOCK_BYTES, Duration, Name, OsdId, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// One of this many parts of each OSD is kept free. With one of eight, it is nearly full and takes no new replicas.
const FREE_PARTS: u64 = 6;
/// The most that is kept free on the file system under a sparse file.
const HOST_FREE_BYTES: u64 = 1 << 30;
/// The space that an OSD's PGs hold for their next writes is missing from its free bytes, but returns when they are idle.
/// Up to this much of it counts as free, or a single writer would empty the bin of a small OSD.
const CREDIT_BYTES: u64 = 64 << 20;
/// An OSD with less than one of this many parts free is about to refuse writes.
const URGENT_PARTS: u64 = 32;
/// For this long after a purge, what an OSD has yet to free counts as free, so that no more is purged than needed.
const FREEING_TIME: Duration = Duration::from_millis(30_000);
const URGENT_FREEING_TIME: Duration = Duration::from_millis(3000);
const REVIEW_PERIOD: Duration = Duration::from_millis(100);
/// Each begins a barrier.
const PURGED_AT_ONCE: usize = 64;
/// A survey is reused for this many microseconds per item that it visited, which bounds its share of the leader's time.
const REUSE_MICROS: u64 = 20;

#[derive(Default)]
pub(super) struct Pressure {
    candidates: Candidates,
    /// The bytes that each OSD gains from purging all candidates.
    reclaimable: BTreeMap<OsdId, u64>,
    /// The bytes that each OSD has yet to free after the last purge.
    freeing: BTreeMap<OsdId, u64>,
    next_survey: Tick,
    next_review: Tick,
    purged_at: Option<Tick>,
}

/// The bytes that an OSD lacks of what is to be kept free.
fn shortage(usage: &OsdUsage) -> u64 {
    let goal = usage.total / FREE_PARTS;
    let of_host = usage
        .host
        .map_or(0, |host| goal.min(HOST_FREE_BYTES).saturating_sub(if host.is_full { 0 } else { host.available }));
    let credit = usage.total.saturating_sub(usage.used).saturating_sub(usage.free).min(CREDIT_BYTES);
    let goal = goal.saturating_sub(credit).max(usage.total / URGENT_PARTS);
    goal.saturating_add(usage.unfilled).saturating_sub(usage.free).max(of_host)
}

fn bytes(blocks: impl Iterator<Item = u64>) -> u64 {
    blocks.fold(0, u64::saturating_add).saturating_mul(u64::from(BLOCK_BYTES))
}

impl MetadataNode {
    /// The usage of an OSD as it will be when all that is expendable has been purged.
    pub(super) fn usage_after_purge(&self, osd: OsdId, mut usage: OsdUsage) -> OsdUsage {
        let of = |sums: &BTreeMap<OsdId, u64>| sums.get(&osd).copied().unwrap_or(0);
        let gain = of(&self.pressure.reclaimable).saturating_add(of(&self.pressure.freeing)).min(usage.used);
        usage.free = usage.free.saturating_add(gain);
        if let Some(host) = &mut usage.host {
            host.available = host.available.saturating_add(gain);
        }
        usage
    }

    fn has_purged_within(&self, time: Duration) -> bool {
        self.pressure.purged_at.is_some_and(|at| self.now < at + time)
    }

    pub(super) fn survey_expendable(&mut self) {
        if self.now < self.pressure.next_survey {
            return;
        }
        let candidates = self.state.purge_candidates();
        let (mut reclaimable, mut freeing) = (BTreeMap::new(), BTreeMap::new());
        let mut visited = candidates.oldest_first.len() + candidates.layers.len();
        if visited > 0 || self.has_purged_within(FREEING_TIME) {
            for (osd, Heard { usage, layers, .. }) in self.detector.heard() {
                let Some(usage) = usage else { continue };
                let kept = match layers.len() < candidates.layers.len() {
                    true => bytes(layers.iter().filter(|(id, _)| candidates.layers.contains(id)).map(|(_, it)| *it)),
                    false => bytes(candidates.layers.iter().filter_map(|id| layers.get(id).copied())),
                };
                reclaimable.insert(osd, kept);
                visited += 1 + layers.len().min(candidates.layers.len());
                let is_urgent = usage.free < usage.total / URGENT_PARTS;
                let time = if is_urgent { URGENT_FREEING_TIME } else { FREEING_TIME };
                if shortage(usage) > 0 && self.has_purged_within(time) {
                    let dropped = layers.iter().filter(|(id, _)| self.state.is_being_freed(**id)).map(|(_, it)| *it);
                    let held = [usage.fixed, usage.index, usage.data].into_iter().fold(0, u64::saturating_add);
                    freeing.insert(osd, bytes(dropped).saturating_add(usage.used.saturating_sub(held)));
                    visited += layers.len();
                }
            }
        }
        let next_survey = self.now + Duration::from_micros(visited as u64 * REUSE_MICROS);
        self.pressure = Pressure { candidates, reclaimable, freeing, next_survey, ..self.pressure };
    }

    pub(super) fn relieve_pressure(&mut self) {
        if self.now < self.pressure.next_review {
            return;
        }
        self.survey_expendable();
        let (chosen, visited) = self.choose_purges();
        self.pressure.next_review = self.now + REVIEW_PERIOD + Duration::from_micros(visited * REUSE_MICROS);
        if !chosen.is_empty() {
            self.purge(chosen);
        }
    }

    /// Also returns how many items it has visited.
    fn choose_purges(&self) -> (BTreeSet<Expendable>, u64) {
        let candidates = &self.pressure.candidates.oldest_first;
        let crowding = candidates.iter().filter(|candidate| self.state.crowds(candidate));
        let mut chosen: BTreeSet<_> = crowding.map(|candidate| candidate.what).take(PURGED_AT_ONCE).collect();
        let mut visited = candidates.len() as u64;
        // The last report of an OSD that is down does not change, whatever is purged.
        for (osd, heard) in self.detector.heard().filter(|(osd, _)| self.state.is_up(*osd)) {
            let freeing = self.pressure.freeing.get(&osd).copied().unwrap_or(0);
            let mut lacking = heard.usage.map_or(0, |usage| shortage(&usage)).saturating_sub(freeing);
            for candidate in candidates {
                if lacking == 0 || chosen.len() >= PURGED_AT_ONCE {
                    break;
                }
                visited += 1;
                let gain = bytes(candidate.layers.iter().filter_map(|layer| heard.layers.get(layer).copied()));
                if gain > 0 {
                    chosen.insert(candidate.what);
                    lacking = lacking.saturating_sub(gain);
                }
            }
        }
        (chosen, visited)
    }

    fn purge(&mut self, chosen: impl IntoIterator<Item = Expendable>) {
        self.pressure.purged_at = Some(self.now);
        self.pressure.next_survey = self.now;
        self.propose_own(Expendable::purge(chosen));
    }

    /// Whether an undo snapshot of the volume would be purged at once. It would only slow down the overwrite.
    pub(super) fn lacks_room_for_undo(&self, volume: &Name) -> bool {
        let is_short = |osd: OsdId| {
            let usage = self.detector.heard_of(osd).and_then(|heard| heard.usage);
            self.state.is_up(osd) && usage.is_some_and(|usage| shortage(&self.usage_after_purge(osd, usage)) > 0)
        };
        self.state.demand_of_size(volume, 1).is_some_and(|(osds, _)| osds.into_keys().any(is_short))
    }

    /// Empties the default bin of a pool that is to be deleted, while the caller repeats its request.
    pub(super) fn clear_pool(&mut self, request: &ControlRequest) -> Result<(), ControlError> {
        let ControlRequest::PoolDelete { name } = request else { return Ok(()) };
        let Some(remains) = self.state.expendable_remains_of(name) else { return Ok(()) };
        if !remains.is_empty() {
            self.purge(remains.into_iter().take(4 * PURGED_AT_ONCE));
        }
        if self.has_purged_within(FREEING_TIME) { Err(ControlError::Busy) } else { Ok(()) }
    }
}
