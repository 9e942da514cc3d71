//! Chooses the merges of degraded pools, and finds merges that have stalled (docs/decisions/027-merging-layers.md).
//!
//! A returning member copies every block that was merged without it. A layer therefore waits while it is much larger
//! than the changes above it, which keeps both the wasted space and the catch-up in proportion.

use super::MetadataNode;
use crate::state::{Command, MergeReview};
use ashlar_types::{Duration, LayerId, Tick, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

const REVIEW_INTERVAL: Duration = Duration::from_millis(200);
/// Bounds the time of one review. The postponed volumes take turns.
const VOLUMES_PER_REVIEW: usize = 128;
/// On an OSD with less unreserved space, freeing it matters more than a short catch-up.
const FREE_PERCENT_MIN: u64 = 5;
/// A merge has stalled if no PG has finished it and its layer has not shrunk for this long.
const STALLED_AFTER: Duration = Duration::from_millis(900_000);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(5_000);

#[derive(Default)]
pub(super) struct MergeReviews {
    review_at: Tick,
    last_volume: VolumeId,
    progress_at: Tick,
    /// By merge: the PGs and blocks that were left when it last made progress, and when that was.
    progress: BTreeMap<u64, ((usize, u64), Tick)>,
}

impl MetadataNode {
    pub(super) fn review_merges(&mut self) -> Option<Command> {
        let now = self.detector.ran();
        if now < self.merge_reviews.review_at || !self.knows_layer_sizes() {
            return None;
        }
        self.merge_reviews.review_at = now + REVIEW_INTERVAL;
        let review = MergeReview {
            volumes: self.review_volumes(),
            resumed: self.merges_to_resume(),
            stalled: self.stalled(now),
        };
        let is_news = !review.volumes.is_empty()
            || !review.resumed.is_empty()
            || review.stalled != *self.state.stalled_merges()
            || self.state.has_merges_to_plan();
        is_news.then_some(Command::MergesReview(review))
    }

    /// Those of the next postponed volumes that have small layers to merge, or whose pool has recovered.
    fn review_volumes(&mut self) -> Vec<(VolumeId, Vec<LayerId>)> {
        let (mut volumes, mut pools, mut room) = (Vec::new(), BTreeMap::new(), self.state.room_for_merges());
        let due: Vec<_> = self.state.postponed_after(self.merge_reviews.last_volume).take(VOLUMES_PER_REVIEW).collect();
        for (volume, pool) in due {
            if room == 0 {
                break;
            }
            self.merge_reviews.last_volume = volume;
            if !*pools.entry(pool).or_insert_with(|| self.state.needs_review(pool)) {
                volumes.push((volume, Vec::new()));
                continue;
            }
            let is_small = |from, into| !self.is_worth_deferring(from, self.blocks_of(into), FREE_PERCENT_MIN);
            let layers: Vec<LayerId> =
                self.state.mergeable(volume, is_small).into_iter().map(|(from, _)| from).collect();
            room = room.saturating_sub(layers.len());
            volumes.extend((!layers.is_empty()).then_some((volume, layers)));
        }
        volumes
    }

    /// The upper layer of a merge that has begun holds moved blocks, so only the layers above it count as changes.
    fn merges_to_resume(&self) -> Vec<u64> {
        let small = self.state.paused_merges().filter(|merge| {
            let changed = self.state.layers_newer_than(merge.volume, merge.into).map(|layer| self.blocks_of(layer));
            !self.is_worth_deferring(merge.from, changed.sum(), FREE_PERCENT_MIN)
        });
        small.map(|merge| merge.id).collect()
    }

    fn stalled(&mut self, now: Tick) -> BTreeSet<u64> {
        let stalled = self.state.stalled_merges();
        if now < self.merge_reviews.progress_at {
            return stalled.clone();
        }
        let (mut progress, mut found) = (BTreeMap::new(), BTreeSet::new());
        for merge in self.state.pending_merges() {
            let (left, before) =
                ((merge.pgs.len(), self.blocks_of(merge.from)), self.merge_reviews.progress.get(&merge.id));
            let since = before.filter(|(then, _)| left.0 >= then.0 && left.1 >= then.1).map(|(_, since)| *since);
            progress.insert(merge.id, (left, since.unwrap_or(now)));
            // A new leader keeps its predecessor's finding until it sees progress.
            let is_still = stalled.contains(&merge.id) && (before.is_none() || since.is_some());
            if is_still || since.is_some_and(|since| now - since >= STALLED_AFTER) {
                found.insert(merge.id);
            }
        }
        (self.merge_reviews.progress, self.merge_reviews.progress_at) = (progress, now + PROGRESS_INTERVAL);
        found
    }
}
