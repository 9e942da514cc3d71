//! Brings a backup of the state in line with the disks, which have gone on since (docs/decisions/061-restoring-metadata.md). All daemons are
//! stopped meanwhile. Which copy of a PG counts: placement/restore/. What becomes of volumes: volumes/restore/.
//! X1: no epoch, id, generation or revision is given out that the lost history may have used.
//! X2: what the disks show to be lost is reported, for the operator to accept.

mod coverage;
mod marks;
mod survey_file;

pub use coverage::Coverage;
pub use survey_file::{decode_survey, encode_survey};

use super::ClusterState;
use super::volumes::restore::merged;
use ashlar_types::history::Era;
use ashlar_types::survey::Survey;
use ashlar_types::view::Fences;
use ashlar_types::{ClusterId, Name, OsdId, PgId, PoolId};
use std::collections::{BTreeMap, BTreeSet};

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
pub(super) type PoolFences = BTreeMap<PoolId, Fences>;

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
        findings.extend(moves.lost.iter().map(|id| Finding::Moved(self.volumes.table()[id].name.clone())));
        let begun = merged::begun_merges(surveys);
        findings.extend(self.restore_volumes(surveys, &fences, &adopted, &mut moves));
        let emptied = self.volumes_with_emptied_snapshots(&begun, &fences);
        for name in emptied.iter().filter(|id| !adopted.contains_key(id)).map(|id| &self.volumes.table()[id].name) {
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
            self.repeat_barriers(&self.pool_ids().collect());
        }
        self.forget_locks_of_deleted_snapshots();
        let losses = findings.iter().filter(|finding| finding.is_loss()).count();
        self.record_lineages(first_barrier);
        self.report_touched();
        self.note(now, "restore".into(), crate::state::access::audit::restore_text(taken_at, losses));
        self.pool_ids().collect::<Vec<_>>().into_iter().for_each(|pool| self.record_behind(pool));
        self.assert_invariants();
        Ok((self, findings))
    }

    /// Whether this state descends from a restore, and so may have forgotten what the cluster once did.
    pub fn is_restored(&self) -> bool {
        self.history.eras.first() == Some(&Era::BEFORE_RESTORE)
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
}
