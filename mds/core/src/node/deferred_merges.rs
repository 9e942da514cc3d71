//! Keeps the cost of deleting a mirror's point in proportion to the change (docs/internals/mirroring.md#deferred-merges).
//!
//! A merge moves every index entry of the lower layer, and the oldest point holds nearly the whole volume. The leader
//! therefore marks layers that are much larger than the next one, before their points are deleted. Marks affect only
//! space and cost, so they may be late or outdated.

use super::MetadataNode;
use super::detector::Heard;
use crate::state::Command;
use ashlar_types::control::OsdUsage;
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
        let now = self.detector.ran();
        if now < self.deferred_merges.review_at || !self.knows_layer_sizes() {
            return None;
        }
        let reviews = &mut self.deferred_merges;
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
        large.retain(|(layer, next)| self.is_worth_deferring(*layer, self.blocks_of(*next), FREE_PERCENT_MIN));
        let since = self.deferred_merges.since.entry(volume).or_default();
        *since = large.into_iter().map(|(layer, _)| (layer, since.get(&layer).copied().unwrap_or(now))).collect();
        since.iter().filter(|(_, at)| now - **at < DEFERRAL_MAX).map(|(layer, _)| *layer).collect()
    }

    /// Until a new leader has heard the OSDs, their layers look empty.
    pub(super) fn knows_layer_sizes(&self) -> bool {
        let is_known = |heard: &Heard| heard.usage.is_some() && !heard.has_more_layers;
        self.state.osds_up().all(|(osd, _)| self.detector.heard_of(osd).is_some_and(is_known))
    }

    /// Whether the layer is much larger than the `changed` blocks above it, and its OSDs have space to spare.
    pub(super) fn is_worth_deferring(&self, layer: LayerId, changed: u64, free_percent_min: u64) -> bool {
        let holders = self.heard_and_up().filter(|heard| heard.layers.contains_key(&layer));
        let has_room =
            |usage: OsdUsage| usage.free.saturating_sub(usage.unfilled) >= usage.total / 100 * free_percent_min;
        self.blocks_of(layer) > BLOCKS_MIN.max(SIZE_RATIO * changed)
            && holders.filter_map(|heard| heard.usage).all(has_room)
    }

    pub(super) fn blocks_of(&self, layer: LayerId) -> u64 {
        self.heard_and_up().filter_map(|heard| heard.layers.get(&layer)).sum()
    }

    /// An OSD that is down has none of the newer layers, and would make the older ones look larger.
    fn heard_and_up(&self) -> impl Iterator<Item = &Heard> {
        self.detector.heard().filter(|(osd, _)| self.state.is_up(*osd)).map(|(_, heard)| heard)
    }
}
