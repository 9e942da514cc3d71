//! Brings a backup of the state in line with the disks, which have gone on since (docs/decisions/061-restoring-metadata.md). All daemons are
//! stopped meanwhile. Which copy of a PG counts: restore/copies.rs.
//! X1: no epoch, id, generation or revision is given out that the lost history may have used.
//! X2: what the disks show to be lost is reported, for the operator to accept.

mod branches;
mod copies;
mod coverage;
mod marks;
mod merged;
mod moves;
mod positions;
mod stacks;
mod survey_file;

pub use coverage::Coverage;
pub use survey_file::{decode_survey, encode_survey};

use super::ClusterState;
use crate::state::volumes::volume::Description;
use ashlar_types::history::Era;
use ashlar_types::survey::Survey;
use ashlar_types::view::Fences;
use ashlar_types::{CHUNK_BYTES, ClusterId, LayerId, Name, OsdId, PgId, PoolId, VolumeId};
use moves::Moves;
use stacks::Adopted;
use std::collections::{BTreeMap, BTreeSet};

/// X1: ids of volumes and layers that were given out and have left no trace on any disk.
const IDS_SKIPPED: u64 = 1_000_000;
/// X1: ids of OSDs and pools that no survey shows. People type them, so the gap is small.
const SHORT_IDS_SKIPPED: u32 = 100;
/// X1: counters that nobody reads go on from the time of day, in steps that no cluster uses up in a second.
const COUNTS_PER_SECOND: u64 = 1 << 20;

/// Where backup and disks disagree.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Finding {
    #[error("{0} was not surveyed, or its disk is damaged: writes that only it has are lost")]
    Unread(OsdId),
    #[error(
        "the disk or the survey of {0} is older than the backup or than another disk: writes that only its newer state has are lost"
    )]
    Outdated(OsdId),
    #[error("no surveyed copy of {0} has all the writes of the other copies: the most complete one is used")]
    Incomplete(PgId),
    #[error("shards of {0} moved after the backup, and some cannot be identified: they are rebuilt")]
    Unplaced(PgId),
    #[error("{0} layers on the disks were created after the backup: the volumes and the writes in them are lost")]
    UnknownLayers(usize),
    #[error(
        "volume {0} was snapshotted, reverted, flattened or moved after the backup: its current data is kept, but any \
         newer snapshots are lost"
    )]
    Rebuilt(Name),
    #[error("volume {0} was snapshotted or reverted after the backup: it goes back to that moment")]
    WentBack(Name),
    #[error("layers of volume {0} were dropped or merged after the backup: it and its snapshots may be incomplete")]
    LayersGone(Name),
    #[error("volume {0} moved after the backup, and some of its older snapshots have been deleted or cannot be found")]
    SnapshotsLost(Name),
    #[error(
        "volume {0} moved after the backup, to a place that the backup cannot describe: its data there is lost; use a \
         newer backup if you have one"
    )]
    Moved(Name),
    #[error(
        "volume {0} is no longer where the backup has it: unless you have deleted it, it has moved or got a new key, \
         and its data is lost; use a newer backup if you have one"
    )]
    Gone(Name),
    #[error(
        "volume {0} got its key after the backup: its data cannot be decrypted; use a newer backup if you have one"
    )]
    KeyLost(Name),
    #[error("volume {0} was deleted after the backup, and stays deleted")]
    Deleted(Name),
    #[error(
        "volume {0} was extended after the backup: it gets a size that covers its data; extend it to its previous size"
    )]
    Extended(Name),
}

impl Finding {
    pub fn is_loss(&self) -> bool {
        !matches!(self, Finding::Deleted(_) | Finding::Extended(_) | Finding::Unplaced(_))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error("the survey of {osd} belongs to cluster {found}, but the backup belongs to cluster {expected}")]
    Foreign { osd: OsdId, found: ClusterId, expected: ClusterId },
    #[error("there are two surveys of {0}")]
    Twice(OsdId),
    #[error(
        "too few shards of {0}, which is erasure-coded, are intact and have a known position; survey all OSDs, or \
         use a backup from after its shards last moved"
    )]
    Undecodable(PgId),
}

/// By pool: what a PG is told of ids that are gone takes in those of other pools.
type PoolFences = BTreeMap<PoolId, Fences>;

impl ClusterState {
    /// The state to begin again with, as if a command had made it. `now`: seconds since 1970.
    pub fn restored(mut self, surveys: &[Survey], now: u64) -> Result<(ClusterState, Vec<Finding>), RestoreError> {
        let (taken_at, fresh) = (self.applied, now.saturating_mul(COUNTS_PER_SECOND));
        // An earlier restore may have had a clock that was ahead of this one.
        let seen = surveys.iter().map(|survey| survey.mark.seen.revision.0).max().unwrap_or(0);
        let fresh = fresh.max(seen.saturating_add(COUNTS_PER_SECOND));
        for counter in [&mut self.applied, &mut self.next.session, &mut self.next.attachment, &mut self.next.barrier] {
            *counter = fresh.max(*counter + COUNTS_PER_SECOND);
        }
        self.layout_changes();
        self.widen_all_spans();
        let first_barrier = self.next.barrier;
        let mut findings = self.restore_osds(surveys)?;
        let mut outdated = self.restore_marks(surveys);
        let mut fences = PoolFences::new();
        for (pg, copy) in surveys.iter().flat_map(|survey| &survey.pgs) {
            fences.entry(pg.pool).or_default().raise(&copy.fences);
        }
        let mut moves = self.find_moves(&fences);
        self.give_up_moves(&fences, &mut moves);
        // Members are compared by the chunks of known layers, which must include the adopted ones.
        let mut adopted = self.adopt_stacks(&fences);
        self.link_moves(&moves, &mut adopted);
        outdated.extend(self.behind_other_members(surveys));
        findings.extend(outdated.iter().copied().map(Finding::Outdated));
        findings.extend(self.restore_pgs(surveys, findings.len(), &outdated)?);
        findings.extend(moves.lost.iter().map(|id| Finding::Moved(self.volumes[id].name.clone())));
        let begun = merged::begun_merges(surveys);
        findings.extend(self.restore_volumes(surveys, &fences, &adopted, &mut moves));
        let emptied = self.volumes_with_emptied_snapshots(&begun, &fences);
        for name in emptied.iter().filter(|id| !adopted.contains_key(id)).map(|id| &self.volumes[id].name) {
            let finding = Finding::LayersGone(name.clone());
            findings.extend((!findings.contains(&finding)).then_some(finding));
        }
        self.renew_bin(now);
        self.next.osd += SHORT_IDS_SKIPPED;
        self.next.pool += SHORT_IDS_SKIPPED;
        let writable = adopted.iter().filter(|(_, stack)| !stack.record.is_replica).map(|(id, _)| *id).collect();
        self.restore_mirrors(surveys, &findings, &adopted.keys().copied().collect(), &writable, now);
        for id in adopted.into_keys().chain(emptied).collect::<BTreeSet<_>>() {
            let retired = &fences[&self.backing(id).pool].retired;
            let is_lost = |layer| moves.placeholders.contains(&layer);
            self.drop_deleted_snapshots(id, |layer| {
                retired.contains(layer) || begun.contains_key(&layer) || is_lost(layer)
            });
        }
        // Otherwise a join would take a chunk that only its primary has merged for a write that the primary has lost (R16).
        begun.into_iter().for_each(|(from, into)| self.resume_merge(from, into));
        if !outdated.is_empty() {
            self.repeat_barriers(&self.pools.keys().copied().collect());
        }
        self.forget_locks_of_deleted_snapshots();
        let losses = findings.iter().filter(|finding| finding.is_loss()).count();
        self.record_lineages(first_barrier);
        self.report_touched();
        self.note(now, "restore".into(), crate::state::access::audit::restore_text(taken_at, losses));
        self.pools.keys().copied().collect::<Vec<_>>().into_iter().for_each(|pool| self.record_behind(pool));
        self.assert_invariants();
        Ok((self, findings))
    }

    /// Whether this state descends from a restore, and so may have forgotten what the cluster once did.
    pub fn is_restored(&self) -> bool {
        self.history.eras.first() == Some(&Era::BEFORE_RESTORE)
    }

    /// The copies of a move before its cutover may have been merged or deleted since, so none is trusted.
    fn give_up_moves(&mut self, fences: &PoolFences, moves: &mut Moves) {
        let (mut sources, found) = (Vec::new(), moves.ids());
        for target in self.backings().values().filter(|target| !found.contains(&target.id)) {
            let Some(source) = target.replaces() else { continue };
            let floor = fences.get(&target.pool).and_then(|fences| fences.floors.get(&target.id));
            // Only the cutover gives a target a new stack. Its lineage need not say whose it is.
            if floor.is_some_and(|floor| floor.stack_revision > target.stack_revision)
                && !found.contains(&source)
                && !moves.undone.contains(&source)
            {
                moves.lost.insert(source);
            }
            sources.push(source);
        }
        sources.into_iter().for_each(|source| self.give_up_move(source));
    }

    fn restore_osds(&mut self, surveys: &[Survey]) -> Result<Vec<Finding>, RestoreError> {
        let mut is_whole = BTreeMap::new();
        for Survey { cluster, osd, is_damaged, .. } in surveys {
            if *cluster != self.cluster {
                return Err(RestoreError::Foreign { osd: *osd, found: *cluster, expected: self.cluster });
            }
            if is_whole.insert(*osd, !is_damaged).is_some() {
                return Err(RestoreError::Twice(*osd));
            }
        }
        let all: BTreeSet<OsdId> = self.osds_known().map(|osd| osd.id).chain(is_whole.keys().copied()).collect();
        all.iter().for_each(|osd| self.osd_found_stopped(*osd));
        Ok(all.into_iter().filter(|osd| is_whole.get(osd) != Some(&true)).map(Finding::Unread).collect())
    }

    fn restore_volumes(
        &mut self,
        surveys: &[Survey],
        fences: &PoolFences,
        adopted: &BTreeMap<VolumeId, Adopted>,
        moves: &mut Moves,
    ) -> Vec<Finding> {
        let mut ends: BTreeMap<LayerId, u64> = BTreeMap::new();
        for (pg, copy) in surveys.iter().flat_map(|survey| &survey.pgs) {
            self.next.pool = self.next.pool.max(pg.pool.0 + 1);
            for chunk in copy.committed.keys().chain(copy.prepared.iter().map(|(chunk, _)| chunk)) {
                let end = ends.entry(chunk.layer).or_default();
                *end = (*end).max((u64::from(chunk.index.0) + 1) * u64::from(CHUNK_BYTES));
            }
        }
        let unknown = ends.range(LayerId(self.next.layer)..).filter(|(id, _)| !self.layers.contains_key(id)).count();
        let mut findings: Vec<Finding> = (unknown > 0).then_some(Finding::UnknownLayers(unknown)).into_iter().collect();
        let volumes =
            fences.values().flat_map(|f| f.gone.ranges().map(|(_, last)| last).chain(f.floors.keys().copied()));
        let last_volume = volumes.map(|id| id.0).fold(self.next.volume, u64::max);
        let layers = fences.values().flat_map(|f| f.retired.ranges().map(|(_, last)| last)).chain(ends.keys().copied());
        let layers = layers.chain(self.layers.keys().next_back().copied());
        // Each volume and snapshot takes a layer, and layers leave traces more reliably. So a second restore of one backup
        // also skips the ids that were given out after the first.
        let skipped = layers.map(|id| id.0).fold(self.next.layer, u64::max) - self.next.layer + IDS_SKIPPED;
        self.next.layer += skipped;
        self.next.snapshot += skipped;
        self.next.volume = (self.next.volume + skipped).max(last_volume + IDS_SKIPPED);
        findings.extend(self.repeat_cutovers(moves));
        adopted.iter().for_each(|(id, stack)| self.settle_adopted(*id, stack));
        let moved = moves.ids();
        for id in self.backings().keys().copied().collect::<Vec<_>>() {
            let Some(fences) = fences.get(&self.backing(id).pool) else { continue };
            let has_volume = self.backing(id).has_volume();
            for finding in self.restore_volume(id, fences, &ends, adopted.contains_key(&id)) {
                findings.extend(match finding {
                    // The volume of a former backing has findings of its own.
                    _ if !has_volume && moved.contains(&id) => None,
                    Finding::Deleted(_) if !has_volume || moves.lost.contains(&id) => None,
                    // Without such records, the disks do not tell a move from a deletion.
                    Finding::Deleted(name) if !self.rules().records_moves() && unknown > 0 => Some(Finding::Gone(name)),
                    other => Some(other),
                });
            }
            self.bypass_retired_layers(id, fences);
        }
        for name in self.lose_missing_keys(&ends) {
            findings.retain(|it| !matches!(it, Finding::Rebuilt(of) | Finding::SnapshotsLost(of) if *of == name));
            findings.push(Finding::KeyLost(name));
        }
        findings
    }

    /// Takes the layers that the OSDs have retired out from under the others. A merge or a flatten job would otherwise
    /// move intact blocks into them, and lose those long after the restore.
    fn bypass_retired_layers(&mut self, id: VolumeId, fences: &Fences) {
        let is_live = |layer: &LayerId| !fences.retired.contains(*layer);
        let used = self.layers_in_use(id);
        if self.backing(id).floor.closed || used.iter().all(is_live) {
            return;
        }
        // A tail that has been merged since had been joined first. One that is still there may be incomplete (Q3).
        let live_below = |state: &ClusterState, layer: LayerId| {
            let backing = state.backing(id);
            let is_tail =
                backing.tail().is_some_and(|(tail, _)| tail == layer) && state.layers[&layer].parent.is_none();
            let mut stack = state.joined_chain(backing, layer).skip(1).filter(|_| !is_tail);
            stack.find(|below| is_live(below) || state.mode_base(id) == Some(*below))
        };
        for layer in used.iter().copied().filter(is_live) {
            let parent = live_below(self, layer);
            self.layers.get_mut(&layer).expect("it is in use").parent = parent;
        }
        self.merges.pending.retain(|_, merge| merge.volume != id || is_live(&merge.from) && is_live(&merge.into));
        if self.retire_unreached(id, &used) {
            self.raise_floor(id, |_| {});
        }
        let backing = self.backing(id);
        let (top, size) = (backing.top, self.describe(backing).size);
        if !is_live(&top) && backing.has_volume() {
            // No OSD would serve the volume any more. That happens to a parent that was deleted, and kept for its clones.
            let below = live_below(self, top);
            self.replace_top(id, below, size);
        }
        self.revise_merges(id);
    }

    /// `ends`: up to which byte each layer has chunks.
    fn restore_volume(
        &mut self,
        id: VolumeId,
        fences: &Fences,
        ends: &BTreeMap<LayerId, u64>,
        is_adopted: bool,
    ) -> Vec<Finding> {
        let backing = self.backing(id);
        let Description { name, size, .. } = self.describe(backing);
        let (name, size, seen) = (name.clone(), *size, fences.floors.get(&id).cloned().unwrap_or_default());
        let is_gone = fences.gone.contains(id) || seen.closed;
        if backing.floor.closed {
            return Vec::new();
        }
        let attachments = self.volumes.get(&id).into_iter().flat_map(|volume| volume.attachments.keys());
        let ended: Vec<_> = attachments.copied().filter(|id| is_gone || *id < seen.oldest_attachment).collect();
        let mut findings = Vec::new();
        if is_gone {
            // What is in the bin, or only kept for its clones, goes by itself.
            if self.listed_volume(id).is_some() {
                findings.extend(
                    backing
                        .clones
                        .values()
                        .flatten()
                        .filter(|clone| !fences.gone.contains(**clone))
                        .map(|clone| Finding::LayersGone(self.describe(self.backing(*clone)).name.clone())),
                );
                self.end_attachments(id, &ended);
                self.end(id);
            }
            findings.push(Finding::Deleted(name));
            return findings;
        }
        let went_back = seen.stack_revision > backing.stack_revision;
        let is_top_gone = fences.retired.contains(backing.top);
        if is_adopted {
            findings.push(Finding::Rebuilt(name.clone()));
        } else if self.layers_in_use(backing.id).iter().any(|layer| fences.retired.contains(*layer)) {
            findings.push(Finding::LayersGone(name.clone()));
        } else if went_back {
            findings.push(Finding::WentBack(name.clone()));
        }
        let end = ends.get(&backing.top).copied().unwrap_or(0);
        if !is_top_gone && end > size.next_multiple_of(CHUNK_BYTES.into()) {
            self.volumes.description_mut(id).size = end;
            self.follow_size(id);
            self.touch_owned(id);
            self.revise_reserve(id, true);
            findings.push(Finding::Extended(name));
        }
        if went_back {
            self.backing_mut(id).stack_revision.0 = seen.stack_revision.0 + 1;
        }
        let mut raised = BTreeMap::new();
        for attachment in self.volumes.get_mut(&id).into_iter().flat_map(|volume| volume.attachments.values_mut()) {
            // A process may have had it since, so the next one has to pass a barrier when it ends.
            attachment.opened = true;
            if let Some(generation) = seen.generations.get(&attachment.id).filter(|seen| **seen > attachment.generation)
            {
                attachment.generation = *generation;
                raised.insert(attachment.id, *generation);
            }
        }
        if went_back || !raised.is_empty() {
            self.raise_floor(id, |floor| floor.generations.extend(raised));
        }
        if !ended.is_empty() {
            self.end_attachments(id, &ended);
        }
        findings
    }
}
