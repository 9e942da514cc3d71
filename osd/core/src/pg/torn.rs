//! R4: what an activation does about a kept write whose data is torn at some members.
//!
//! A commit frees the blocks that the write replaces. A member that commits torn data therefore has neither version,
//! and the others discard their undecided copies if they leave `in_sync` before their own commit.

use ashlar_types::{ChunkId, OsdId, Version};
use ashlar_wire::{Decide, Decision, Report};
use std::collections::BTreeMap;

#[derive(Debug)]
struct TornCopy {
    member: OsdId,
    chunk: ChunkId,
    version: Version,
    prev: Version,
    intact_at: Vec<OsdId>,
    is_committed_elsewhere: bool,
    is_due: bool,
}

impl TornCopy {
    fn exclude_from(&self, decisions: &mut [Decision]) {
        for decision in decisions.iter_mut().filter(|decision| decision.chunk == self.chunk) {
            decision.commit = decision.commit.min(self.prev);
        }
    }
}

/// The torn copies of the writes that an activation keeps.
#[derive(Debug)]
pub(super) struct Torn(Vec<TornCopy>);

impl Torn {
    pub(super) fn find(reports: &BTreeMap<OsdId, Report>, decisions: &[Decision]) -> Torn {
        let copies = || reports.iter().flat_map(|(member, report)| report.chunks.iter().map(|copy| (*member, copy)));
        let mut found = Vec::new();
        for (member, copy) in copies() {
            for write in copy.undecided.iter().filter(|write| !write.data_good) {
                let (chunk, version) = (copy.chunk, write.version);
                let Some(decision) = decisions.iter().find(|d| d.chunk == chunk && version <= d.keep) else { continue };
                let of_chunk = || copies().filter(|(_, other)| other.chunk == chunk);
                let intact = of_chunk().filter(|(_, other)| {
                    version <= other.committed || other.undecided.iter().any(|w| w.version == version && w.data_good)
                });
                found.push(TornCopy {
                    member,
                    chunk,
                    version,
                    prev: write.prev,
                    intact_at: intact.map(|(other, _)| other).collect(),
                    is_committed_elsewhere: of_chunk().any(|(_, other)| version <= other.committed),
                    is_due: version <= decision.commit,
                });
            }
        }
        Torn(found)
    }

    /// EC4: while such a member is in sync, its stripe has one shard fewer than it seems to have.
    ///
    /// Its removal can leave another write with fewer than `k` intact shards, which is then rolled back. So the member
    /// with the earliest bad write leaves first. A member acknowledges in order: if that write is really torn, no later
    /// one was acknowledged. If it has rotted instead, only a second damaged disk can lose an acknowledged write.
    /// `arrival` is the order in the primary's log, and `None` for a write that the primary has committed.
    pub(super) fn earliest_member(&self, arrival: impl Fn(ChunkId, Version) -> Option<u64>) -> Option<OsdId> {
        self.0.iter().min_by_key(|copy| arrival(copy.chunk, copy.version)).map(|copy| copy.member)
    }

    /// A replica that should leave `in_sync` instead of committing. One with the only intact copy of another write
    /// must stay: that write may have been acknowledged and then damaged at the others.
    pub(super) fn removable_replica(&self) -> Option<OsdId> {
        let is_needed = |member: OsdId| self.0.iter().any(|copy| copy.intact_at == [member]);
        self.premature().map(|copy| copy.member).find(|member| !is_needed(*member))
    }

    /// Limits the commits to the writes that precede all damage. A member commits these before it leaves: they include
    /// everything that it acknowledged, and the copies of the others may have rotted unnoticed.
    pub(super) fn stop_before_damage(&self, decisions: &mut [Decision]) {
        self.0.iter().for_each(|copy| copy.exclude_from(decisions));
    }

    /// Whether some commits have to wait for another activation.
    pub(super) fn defers_commits(&self) -> bool {
        self.premature().next().is_some()
    }

    /// The decisions for `member`, which commits torn data only after an intact copy is committed.
    pub(super) fn decisions_for(&self, member: OsdId, decide: &Decide) -> Decide {
        let mut decide = decide.clone();
        for copy in self.premature().filter(|copy| copy.member == member) {
            copy.exclude_from(&mut decide.decisions);
        }
        decide
    }

    fn premature(&self) -> impl Iterator<Item = &TornCopy> {
        self.0.iter().filter(|copy| copy.is_due && !copy.is_committed_elsewhere)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{ChunkIndex, Epoch, LayerId, PgId, PoolId, Seq};
    use ashlar_wire::{ReportedChunk, ReportedWrite};

    const CHUNK: ChunkId = ChunkId { layer: LayerId(1), index: ChunkIndex(0) };

    fn version(seq: u32) -> Version {
        Version::new(Epoch(1), Seq(seq))
    }

    /// Each member has committed one version and has the rest up to 3 undecided, of which the listed ones are torn.
    /// Returns the member to remove, the version that each would commit, and whether another activation follows.
    fn plan(members: &[(u32, &[u32])]) -> (Option<OsdId>, Vec<Version>, bool) {
        let report = |(committed, torn): &(u32, &[u32])| {
            let write =
                |seq| ReportedWrite { version: version(seq), prev: version(seq - 1), data_good: !torn.contains(&seq) };
            let undecided = (committed + 1..=3).map(write).collect();
            let chunks = vec![ReportedChunk { chunk: CHUNK, committed: version(*committed), undecided }];
            Report { chunks, ..Report::default() }
        };
        let reports: BTreeMap<_, _> = (1..).map(OsdId).zip(members.iter().map(report)).collect();
        let decisions = vec![Decision { chunk: CHUNK, keep: version(3), commit: version(3), rolled_back: vec![] }];
        let torn = Torn::find(&reports, &decisions);
        let pg = PgId { pool: PoolId(1), index: 0 };
        let decide = Decide { pg, epoch: Epoch(2), decisions, fences: Default::default() };
        let commits = reports.keys().map(|member| torn.decisions_for(*member, &decide).decisions[0].commit);
        (torn.removable_replica(), commits.collect(), torn.defers_commits())
    }

    #[test]
    fn a_replica_with_torn_data_leaves_unless_it_has_the_only_intact_copy_of_another_write() {
        assert_eq!(plan(&[(1, &[]), (1, &[2])]).0, Some(OsdId(2)));
        assert_eq!(plan(&[(1, &[3]), (1, &[2]), (1, &[2])]).0, Some(OsdId(2)));
    }

    #[test]
    fn the_shard_with_the_earliest_bad_write_leaves_whatever_its_chunk() {
        let chunk = |index| ChunkId { index: ChunkIndex(index), ..CHUNK };
        let report = |torn| {
            let write = |index| ReportedWrite { version: version(2), prev: version(1), data_good: index != torn };
            let copy =
                |index| ReportedChunk { chunk: chunk(index), committed: version(1), undecided: vec![write(index)] };
            Report { chunks: vec![copy(1), copy(2)], ..Report::default() }
        };
        let reports = (1..).map(OsdId).zip([1, 2, 3].map(report)).collect();
        let keep = |index| Decision { chunk: chunk(index), keep: version(2), commit: version(2), rolled_back: vec![] };
        let torn = Torn::find(&reports, &[keep(1), keep(2)]);
        assert_eq!(torn.earliest_member(|of, _| Some(u64::from(of == chunk(1)))), Some(OsdId(2)));
        assert_eq!(torn.earliest_member(|of, _| Some(u64::from(of == chunk(2)))), Some(OsdId(1)));
    }

    #[test]
    fn replicas_that_need_each_other_commit_intact_data_first() {
        assert_eq!(plan(&[(1, &[2]), (1, &[3])]), (None, vec![version(1), version(2)], true));
        assert_eq!(plan(&[(1, &[2]), (2, &[3])]), (None, vec![version(3), version(2)], true));
        assert_eq!(plan(&[(3, &[]), (2, &[3])]), (None, vec![version(3), version(3)], false));
    }
}
