//! Reports of the PGs that have passed barriers or finished merges, for many of them at once (R24).

use crate::{Duration, PgId, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Up to this many OSDs, the metadata service neither delays nor combines its work.
const OSDS_UNPACED: usize = 32;
const DELAY_PER_OSD: Duration = Duration::from_millis(1);
const DELAY_MAX: Duration = Duration::from_millis(2000);

/// How much longer a round of views and reports may take in a cluster with this many OSDs. Timers that repeat a report
/// or suspect the metadata service add it, so that they do not all fire during normal work.
pub fn control_delay(osds: usize) -> Duration {
    Duration(DELAY_PER_OSD.0 * osds.saturating_sub(OSDS_UNPACED) as u64).min(DELAY_MAX)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassReport {
    pub barriers: Vec<Pass>,
    pub merges: Vec<Pass>,
}

/// Each of these PGs has passed each of these barriers, or finished each of these merges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    pub ids: Vec<u64>,
    pub pool: PoolId,
    pub indexes: Vec<u32>,
}

impl Pass {
    /// Joins the ids that have the same PGs. The PGs of one id are sorted and belong to one pool.
    pub fn group(passed: impl IntoIterator<Item = (u64, Vec<PgId>)>) -> Vec<Pass> {
        let mut groups: BTreeMap<Vec<PgId>, Vec<u64>> = BTreeMap::new();
        for (id, pgs) in passed {
            groups.entry(pgs).or_default().push(id);
        }
        let pass = |(pgs, ids): (Vec<PgId>, Vec<u64>)| {
            Some(Pass { ids, pool: pgs.first()?.pool, indexes: pgs.iter().map(|pg| pg.index).collect() })
        };
        groups.into_iter().filter_map(pass).collect()
    }

    pub fn pgs(&self) -> Vec<PgId> {
        self.indexes.iter().map(|index| PgId { pool: self.pool, index: *index }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_with_the_same_pgs_are_joined() {
        let pgs = |pool, indexes: &[u32]| Pass { ids: vec![], pool: PoolId(pool), indexes: indexes.to_vec() }.pgs();
        let passed = [(1, pgs(1, &[0, 2])), (2, pgs(1, &[0])), (3, pgs(1, &[0, 2])), (4, pgs(2, &[0])), (5, vec![])];
        let groups: Vec<_> = Pass::group(passed).into_iter().map(|pass| (pass.pgs(), pass.ids)).collect();
        assert_eq!(groups, [(pgs(1, &[0]), vec![2]), (pgs(1, &[0, 2]), vec![1, 3]), (pgs(2, &[0]), vec![4])]);
    }

    #[test]
    fn the_delay_grows_with_the_cluster_up_to_a_limit() {
        assert_eq!([3, 32, 1200, 10_000].map(control_delay), [0, 0, 1168, 2000].map(Duration::from_millis));
    }
}
