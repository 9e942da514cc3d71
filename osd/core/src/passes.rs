//! Collects the barriers that this OSD's PGs have passed and the merges that they have finished. One report names
//! all of them (R24).

use ashlar_types::control::{Pass, PassReport, control_delay};
use ashlar_types::view::ClusterView;
use ashlar_types::{Duration, PgId, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// How long a report waits for the PGs that are still raising a floor.
const LINGER: Duration = Duration::from_millis(20);
/// A report is repeated after this time while the view still waits for it.
const REPEAT_AFTER: Duration = Duration::from_millis(300);
/// This many pending barriers and merges delay nothing.
const BACKLOG_FREE: usize = 32;
const BACKLOG_DELAY_EACH: Duration = Duration::from_millis(10);
const BACKLOG_DELAY_MAX: Duration = Duration::from_millis(5000);

#[derive(Debug, Default)]
pub(crate) struct Passes {
    barriers: BTreeMap<u64, BTreeSet<PgId>>,
    merges: BTreeMap<u64, BTreeSet<PgId>>,
    /// No report leaves before this time, so that the leader of a large cluster gets few from each OSD.
    quiet_until: Tick,
    /// When the waiting report leaves at the latest.
    due_at: Option<Tick>,
}

pub(crate) fn repeat_after(view: &ClusterView) -> Duration {
    REPEAT_AFTER + Duration(2 * control_delay(view.osds.len()).0) + backlog_delay(view)
}

/// How much longer an OSD waits before it repeats or relays pending work. A long backlog takes time even if nothing has
/// failed, and repeating it at a fixed interval would take the time that is needed to finish it.
pub(crate) fn backlog_delay(view: &ClusterView) -> Duration {
    let backlog = (view.barriers.len() + view.merges.len()).saturating_sub(BACKLOG_FREE);
    Duration(BACKLOG_DELAY_EACH.0 * backlog as u64).min(BACKLOG_DELAY_MAX)
}

impl Passes {
    pub(crate) fn add_barrier(&mut self, barrier: u64, pg: PgId) {
        self.barriers.entry(barrier).or_default().insert(pg);
    }

    pub(crate) fn add_merge(&mut self, merge: u64, pg: PgId) {
        self.merges.entry(merge).or_default().insert(pg);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.barriers.is_empty() && self.merges.is_empty()
    }

    #[inline]
    pub(crate) fn due_at(&self) -> Option<Tick> {
        self.due_at
    }

    /// Returns the report if it is due. `is_raising` tells whether another PG is about to pass a barrier.
    pub(crate) fn take(&mut self, now: Tick, view: &ClusterView, is_raising: impl Fn() -> bool) -> Option<PassReport> {
        let due_at = *self.due_at.get_or_insert(self.quiet_until.max(now + LINGER));
        if now < due_at && (now < self.quiet_until || is_raising()) {
            return None;
        }
        (self.due_at, self.quiet_until) = (None, now + Duration(control_delay(view.osds.len()).0 / 4));
        let [barriers, merges] = [&mut self.barriers, &mut self.merges]
            .map(|passed| std::mem::take(passed).into_iter().map(|(id, pgs)| (id, Vec::from_iter(pgs))));
        Some(PassReport { barriers: Pass::group(barriers), merges: Pass::group(merges) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::view::Barrier;
    use ashlar_types::{PoolId, VolumeId};

    fn three_passes() -> Passes {
        let (mut passes, pg) = (Passes::default(), PgId { pool: PoolId(1), index: 4 });
        passes.add_barrier(1, pg);
        passes.add_barrier(2, pg);
        passes.add_merge(1, pg);
        passes
    }

    #[test]
    fn one_report_names_all_and_waits_only_while_a_floor_is_being_raised() {
        let (view, mut passes) = (ClusterView::default(), three_passes());
        assert_eq!(passes.take(Tick(0), &view, || true), None);
        assert_eq!(passes.due_at(), Some(Tick(0) + LINGER));
        let pass = |ids: &[u64]| vec![Pass { ids: ids.to_vec(), pool: PoolId(1), indexes: vec![4] }];
        let expected = Some(PassReport { barriers: pass(&[1, 2]), merges: pass(&[1]) });
        assert_eq!(passes.take(Tick(0) + LINGER, &view, || true), expected);
        assert!(passes.is_empty() && passes.due_at().is_none());
        assert_eq!(three_passes().take(Tick(0), &view, || false), expected);
    }

    #[test]
    fn a_long_backlog_is_repeated_less_often() {
        let (floor, gone, retire) = Default::default();
        let barrier = Barrier { id: 1, volume: VolumeId(1), floor, gone, retire, pgs: Vec::new() };
        let repeat_ms = |pending| {
            repeat_after(&ClusterView { barriers: vec![barrier.clone(); pending], ..ClusterView::default() }).0 / 1000
        };
        assert_eq!([1, 32, 132, 50_000].map(repeat_ms), [300, 300, 1300, 5300]);
    }
}
