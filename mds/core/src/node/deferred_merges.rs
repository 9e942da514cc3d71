//! Keeps the cost of deleting a mirror's point in proportion to the change (docs/internals/mirroring.md#deferred-merges).
//!
//! A merge moves every index entry of the lower layer, and the oldest point holds nearly the whole volume. The leader
//! therefore marks layers that are much larger than the next one, before their points are deleted. Marks affect only
//! space and cost, so they may be late or outdated.

use super::MetadataNode;
use crate::state::Command;
use ashlar_types::{Duration, LayerId, Revision, Tick, VolumeId};
use std::collections::{BTreeMap, VecDeque};

/// A layer waits while it has more than this many times the blocks of the next. At most a seventh of it is overwritten.
const SIZE_RATIO: u64 = 8;
/// Smaller layers are cheap to merge. This counts all copies.
const BLOCKS_MIN: u64 = 4096;
/// Discards add no blocks to the next layer, so only this limit frees their space.
const DEFERRAL_MAX: Duration = Duration::from_millis(3_600_000);
/// Nothing waits on an OSD with less unreserved space.
const FREE_PERCENT_MIN: u64 = 15;
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
/// How many reviews follow a change of a mirror, since heartbeats bring the sizes later.
const REVIEWS_PER_CHANGE: usize = 10;
/// How often idle mirrors are reviewed too.
const FULL_REVIEW_INTERVAL: Duration = Duration::from_millis(30_000);

#[derive(Default)]
pub(super) struct DeferredMerges {
    review_at: Tick,
    full_review_at: Tick,
    /// The state's revision at each of the last reviews.
    reviewed: VecDeque<Revision>,
    /// When this leader first deferred each layer.
    since: BTreeMap<VolumeId, BTreeMap<LayerId, Tick>>,
}

impl MetadataNode {
    pub(super) fn review_deferred_merges(&mut self) -> Option<Command> {
        let (now, reviews) = (self.detector.ran(), &mut self.deferred_merges);
        // Until a new leader has heard the OSDs, all layers look empty.
        let is_heard = |osd| self.detector.heard_of(osd).is_some_and(|heard| heard.usage.is_some());
        if now < reviews.review_at || !self.state.osds_up().all(|(osd, _)| is_heard(osd)) {
            return None;
        }
        reviews.review_at = now + REVIEW_INTERVAL;
        reviews.reviewed.push_back(Revision(self.state.applied()));
        let mut since = if reviews.reviewed.len() > REVIEWS_PER_CHANGE { reviews.reviewed.pop_front() } else { None };
        if now >= reviews.full_review_at {
            (reviews.full_review_at, since) = (now + FULL_REVIEW_INTERVAL, None);
        }
        let due = self.state.volumes_to_review(since.unwrap_or_default());
        if since.is_none() {
            reviews.since.retain(|volume, _| due.contains(volume));
        }
        let mut volumes: Vec<_> = due.into_iter().map(|volume| (volume, self.layers_to_defer(now, volume))).collect();
        volumes.retain(|(volume, layers)| layers != self.state.deferred_layers(*volume));
        (!volumes.is_empty()).then_some(Command::MergesDefer { volumes })
    }

    fn layers_to_defer(&mut self, now: Tick, volume: VolumeId) -> Vec<LayerId> {
        let mut large = self.state.deferrable_layers(volume);
        large.retain(|(layer, next)| {
            self.blocks_of(*layer) > BLOCKS_MIN.max(SIZE_RATIO * self.blocks_of(*next)) && self.has_room_for(*layer)
        });
        let since = self.deferred_merges.since.entry(volume).or_default();
        *since = large.into_iter().map(|(layer, _)| (layer, since.get(&layer).copied().unwrap_or(now))).collect();
        since.iter().filter(|(_, at)| now - **at < DEFERRAL_MAX).map(|(layer, _)| *layer).collect()
    }

    fn blocks_of(&self, layer: LayerId) -> u64 {
        self.detector.heard().filter_map(|(_, heard)| heard.layers.get(&layer)).sum()
    }

    fn has_room_for(&self, layer: LayerId) -> bool {
        let holders = self.detector.heard().filter(|(_, heard)| heard.layers.contains_key(&layer));
        let mut usages = holders.filter_map(|(_, heard)| heard.usage);
        usages.all(|usage| usage.free.saturating_sub(usage.unfilled) >= usage.total / 100 * FREE_PERCENT_MIN)
    }
}
