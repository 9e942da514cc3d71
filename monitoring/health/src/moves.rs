//! Estimates how much data moves when copies of placement groups change their OSDs.

use ashlar_types::control::OsdUsage;
use ashlar_types::layout::MovePlan;
use ashlar_types::split::{ancestor_of, lineage};
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, PgId};
use std::collections::BTreeMap;

/// Bytes a second that even a small OSD gives recovery by default, however busy its clients are (docs/internals/osd.md#pacing-recovery).
const OSD_RATE_MIN: u64 = 8 << 20;

/// The bytes per second at which every OSD moves a PG that has all its replicas, at least. Degraded PGs get more, and so
/// may large disks if `recovery_rate_min` is not set: the view does not say which disks rotate.
pub fn least_rate(view: &ClusterView) -> u64 {
    let set = view.layout.as_ref().and_then(|layout| layout.operations.settings.recovery_rate_min);
    set.filter(|base| *base > 0).map_or(OSD_RATE_MIN, |base| (base / 4).max(base.min(OSD_RATE_MIN)))
}

/// The bytes of copies, about: OSDs tell only what all of theirs have together.
#[derive(Debug)]
pub struct CopyBytes<'a> {
    view: &'a ClusterView,
    of_osds: BTreeMap<OsdId, u64>,
}

impl CopyBytes<'_> {
    pub fn new<'a>(view: &'a ClusterView, usage: &BTreeMap<OsdId, OsdUsage>) -> CopyBytes<'a> {
        let mut copies: BTreeMap<OsdId, u64> = BTreeMap::new();
        view.pgs.values().flat_map(|config| &config.in_sync).for_each(|osd| *copies.entry(*osd).or_default() += 1);
        let each = |(osd, usage): (&OsdId, &OsdUsage)| {
            Some((*osd, (usage.data + usage.index).checked_div(*copies.get(osd)?)?))
        };
        CopyBytes { view, of_osds: usage.iter().filter_map(each).collect() }
    }

    pub fn of_pg(&self, pg: PgId) -> u64 {
        let members = self.view.pgs.get(&pg).map_or(&[][..], |config| &config.in_sync);
        let known: Vec<u64> = members.iter().filter_map(|osd| self.of_osds.get(osd)).copied().collect();
        known.iter().sum::<u64>().checked_div(known.len() as u64).unwrap_or(0)
    }

    pub fn of_osd(&self, osd: OsdId) -> u64 {
        self.of_osds.get(&osd).copied().unwrap_or(0)
    }

    /// Returns the bytes that a plan copies to each OSD.
    pub fn arriving(&self, plan: &MovePlan) -> BTreeMap<OsdId, u64> {
        let mut arriving = BTreeMap::new();
        for (pg, to) in plan.moves.iter().filter_map(|next| Some((next.pg, next.to?))) {
            let (whole, parts) = plan.grown.get(&pg.pool).map_or((pg, 1), |pgs| origin(self.view, pg, *pgs));
            *arriving.entry(to).or_default() += self.of_pg(whole) / parts;
        }
        arriving
    }
}

/// For a PG of a pool that has grown to `pgs`: the PG that has its chunks now, and into how many that one splits.
fn origin(view: &ClusterView, pg: PgId, pgs: u32) -> (PgId, u64) {
    let now = view.pools.get(&pg.pool).map_or(pgs, |pool| pool.pg_count);
    (ancestor_of(pg, now), 1 << lineage(pg).filter(|child| (now..pgs).contains(&child.index)).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_rate_follows_the_setting() {
        let rate = |mib: u64| {
            let mut view = ClusterView::default();
            view.layout.get_or_insert_default().operations.settings.recovery_rate_min = Some(mib << 20);
            least_rate(&view) >> 20
        };
        assert_eq!([0, 2, 16, 64].map(rate), [8, 2, 8, 16]);
    }
}
