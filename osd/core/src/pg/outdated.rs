//! R16: members are witnesses of each other. A write is committed only when every in-sync member has it, so a member
//! that lacks a committed write has been rolled back. This catches what the marks at the metadata service are too late
//! for.

use super::Pg;
use crate::bug::Bug;
use crate::env::Env;
use ashlar_types::{BootId, ChunkId, LayerId, OsdId, PgId, Version};
use ashlar_wire::{Report, ReportedChunk};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Outdated {
    /// Members that were found outdated and are still in sync. Only one can leave in each epoch.
    members: BTreeSet<OsdId>,
    /// The processes that took part in the last activation. Their disks cannot have been replaced since.
    processes: Vec<(OsdId, BootId)>,
}

/// Whether all current members have the same chunks of this layer. While it is merged or retired, a missing chunk
/// means that a member is ahead.
pub(super) fn is_comparable(pg: PgId, layer: LayerId, env: &Env) -> bool {
    !env.view.merges.iter().any(|merge| merge.from == layer)
        && !env.view.barriers.iter().any(|barrier| barrier.retire.contains(layer) && is_of_pool(&barrier.pgs, pg))
        && !env.store.pg(pg).is_some_and(|state| state.fences.retired.contains(layer))
}

/// A barrier's ranges of ids take in the live layers of other pools.
fn is_of_pool(pgs: &[PgId], pg: PgId) -> bool {
    pgs.first().is_some_and(|first| first.pool == pg.pool)
}

/// A member that lost the end of its log looks rolled back, so the comparison would hide that plant too.
fn is_planted() -> bool {
    Bug::CopiesNotCompared.is_planted() || Bug::DamagedTailVetoes.is_planted()
}

impl Pg {
    /// The chunks that this member adds to its report: a disk that went back lacks the most recent writes.
    pub(super) fn recent_chunks(&self, env: &Env) -> BTreeSet<ChunkId> {
        let mut chunks = env.store.recent_chunks(self.id);
        chunks.retain(|chunk| is_comparable(self.id, chunk.layer, env) && !is_planted());
        // This member's view may not show the merge yet.
        for merged in env.store.prepared(self.id).filter_map(|prepared| prepared.write.merged_chunk()) {
            chunks.remove(&merged);
        }
        chunks
    }

    pub(super) fn note_processes(&mut self, env: &Env) {
        let members = self.config.in_sync.iter().filter_map(|member| env.view.osds.get(member));
        self.outdated.processes = members.map(|info| (info.id, info.boot)).collect();
    }

    fn may_have_restarted(&self, member: OsdId, env: &Env) -> bool {
        env.view.osds.get(&member).is_none_or(|info| !self.outdated.processes.contains(&(member, info.boot)))
    }

    /// Stops serving until these members have left `in_sync`.
    pub(super) fn on_outdated(&mut self, members: impl IntoIterator<Item = OsdId>, env: &mut Env) {
        for member in members {
            env.warn(format!("{}: {member} lacks committed writes, so its disk is outdated", self.id));
            env.outdated_copies += 1;
            self.outdated.members.insert(member);
        }
        self.remove_next_outdated(env);
    }

    /// Returns whether there is one. The primary goes last, since its successor would not know the others.
    pub(super) fn remove_next_outdated(&mut self, env: &mut Env) -> bool {
        let next = self.outdated.members.iter().copied().min_by_key(|member| *member == env.me());
        next.map(|member| self.await_removal(member, env)).is_some()
    }

    /// Forgets members that have left `in_sync`, or run in a new process and so perhaps on another disk.
    pub(super) fn review_outdated(&mut self, env: &Env) {
        let mut members = std::mem::take(&mut self.outdated.members);
        members.retain(|m| self.config.is_in_sync(*m) && (*m == env.me() || !self.may_have_restarted(*m, env)));
        self.outdated.members = members;
    }

    /// This member is being caught up, though the view may never show it the epochs in which it was out of sync.
    pub(super) fn forget_outdated(&mut self) {
        self.outdated.members.clear();
    }

    /// Whether a version that another member has committed is missing here.
    pub(super) fn lacks(&self, chunk: ChunkId, version: Version, env: &Env) -> bool {
        version > env.store.versions(self.id, chunk).committed
            && env.store.prepared_of(self.id, chunk).all(|prepared| prepared.write.version != version)
            && is_comparable(self.id, chunk.layer, env)
            && !is_planted()
    }

    /// Compares the reports of an activation. Returns whether it can go on.
    pub(super) fn compare_reports(&mut self, reports: &BTreeMap<OsdId, Report>, env: &mut Env) -> bool {
        let Comparison { outdated, vetoes } = self.comparison(reports, env);
        if !outdated.is_empty() {
            self.on_outdated(outdated, env);
            return false;
        }
        // Commits reach the disks late, so a write that all others have may have been acknowledged. Catching the
        // member up keeps the write; that is worth it while the others can commit it (EC5) and are redundant.
        let to_commit = if self.scheme.is_some() { self.in_sync_min() } else { self.config.min_size.into() };
        let can_spare_one = reports.len() > to_commit.max(2);
        let suspects = vetoes.into_iter().filter(|(member, _)| can_spare_one && self.may_have_restarted(*member, env));
        let suspect = suspects.max_by_key(|(_, writes)| *writes);
        suspect.map(|(member, _)| self.await_removal(member, env)).is_none()
    }

    fn comparison(&self, reports: &BTreeMap<OsdId, Report>, env: &Env) -> Comparison {
        let mut by_chunk: BTreeMap<ChunkId, BTreeMap<OsdId, &ReportedChunk>> = BTreeMap::new();
        for (member, report) in reports {
            for copy in &report.chunks {
                by_chunk.entry(copy.chunk).or_default().insert(*member, copy);
            }
        }
        let mut comparison = Comparison::default();
        for (chunk, copies) in by_chunk {
            let is_retired = reports.values().any(|report| report.fences.retired.contains(chunk.layer));
            if is_retired || !is_comparable(self.id, chunk.layer, env) || is_planted() {
                continue;
            }
            let committed = env.store.versions(self.id, chunk).committed;
            let own = ReportedChunk { chunk, committed, undecided: Vec::new() };
            let mut copies = copies;
            copies.entry(env.me()).or_insert(&own);
            comparison.add(&copies, reports.len());
        }
        comparison
    }
}

#[derive(Debug, Default)]
struct Comparison {
    /// Members that lack a committed write.
    outdated: BTreeSet<OsdId>,
    /// How many undecided writes each member alone lacks.
    vetoes: BTreeMap<OsdId, usize>,
}

impl Comparison {
    /// Adds the copies of one chunk, which not all of the `members` need have reported.
    fn add(&mut self, copies: &BTreeMap<OsdId, &ReportedChunk>, members: usize) {
        let lacking = |version: Version| -> Vec<OsdId> {
            let has = |copy: &ReportedChunk| {
                version <= copy.committed || copy.undecided.iter().any(|write| write.version == version)
            };
            copies.iter().filter(|(_, copy)| !has(copy)).map(|(member, _)| *member).collect()
        };
        self.outdated.extend(lacking(copies.values().map(|copy| copy.committed).max().unwrap_or_default()));
        let undecided = || copies.values().flat_map(|copy| &copy.undecided);
        let mut whole: BTreeSet<Version> = undecided().map(|write| write.version).collect();
        // A write that is torn anywhere was not acknowledged.
        for torn in undecided().filter(|write| !write.data_good) {
            whole.remove(&torn.version);
        }
        for version in whole.into_iter().filter(|_| copies.len() == members) {
            if let [member] = lacking(version)[..] {
                *self.vetoes.entry(member).or_default() += 1;
            }
        }
    }
}

/// Leaves only the chunks about which R4 has something to decide.
pub(super) fn drop_decided(reports: &mut BTreeMap<OsdId, Report>) {
    let listed = reports.values().flat_map(|report| &report.chunks);
    let undecided: BTreeSet<ChunkId> =
        listed.filter(|copy| !copy.undecided.is_empty()).map(|copy| copy.chunk).collect();
    reports.values_mut().for_each(|report| report.chunks.retain(|copy| undecided.contains(&copy.chunk)));
}
