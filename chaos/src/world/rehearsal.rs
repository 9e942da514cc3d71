//! Restores old metadata backups against the current disks, on the side, and compares the result with the real metadata.

use super::World;
use crate::clock::SECOND;
use crate::features::Feature;
use crate::run::Reason;
use ashlar_mds_core::state::{ClusterState, Finding, RestoreError};
use ashlar_osd_core::store::survey::survey;
use ashlar_types::control::{ControlReply, ControlRequest, DiskMode, VolumeInfo};
use ashlar_types::split::parent_of;
use ashlar_types::survey::{PgSurvey, Survey};
use ashlar_types::view::{ClusterView, place_chunk};
use ashlar_types::{ChunkId, LayerId, OsdId, PgId, Revision, Version};
use std::collections::{BTreeMap, BTreeSet};

/// Spread evenly over the time of the faults.
const BACKUPS: u64 = 4;

impl World {
    pub(super) fn back_up_metadata_if_due(&mut self) {
        let missing = BACKUPS - self.metadata_backups.len() as u64;
        if missing > 0 && self.now + self.shape.load_time * missing / BACKUPS >= self.phase_until {
            let backup = self.newest_state().cloned();
            self.metadata_backups.extend(backup);
        }
    }

    pub(super) fn survey_disks(&self) -> Vec<Survey> {
        self.osds.values().filter_map(|osd| survey(&mut osd.disk.reader())).collect()
    }

    /// Each volume that a backup knows must come back with its current id and layers, unless its barrier is
    /// still pending, or the restore names it as lost.
    pub(super) fn rehearse_restores(&mut self) -> Result<(), Reason> {
        // A rolled-back disk may have forgotten a stack. After all nodes have restarted, their state can be older than
        // the disks until they elect a leader.
        let is_current =
            |state: &&ClusterState| self.stats.rollbacks == 0 && state.view_revision() >= self.truth.revision;
        let Some(newest) = self.newest_state().filter(is_current) else {
            self.stats.skipped_restores += 1;
            return Ok(());
        };
        let barriers = newest.view_since(Revision(0)).barriers;
        let surveys = self.survey_disks();
        let mut current = volumes(newest);
        current.retain(|volume| barriers.iter().all(|barrier| barrier.volume != volume.id));
        let (mut rebuilt, mut refused) = (0, 0);
        for backup in &self.metadata_backups {
            let (restored, findings) = match backup.clone().restored(&surveys, self.now / SECOND) {
                Ok(restored) => restored,
                // Too many shards have moved, or are damaged.
                Err(RestoreError::Undecodable(_)) if self.shape.code.is_some() => {
                    refused += 1;
                    continue;
                }
                Err(error) => return Err(Reason::Stores(format!("a restore is refused: {error}"))),
            };
            rebuilt += findings.iter().filter(|finding| matches!(finding, Finding::Rebuilt(_))).count() as u64;
            check_members(&restored, newest, &surveys)?;
            let all = volumes(&restored);
            for known in volumes(backup).iter().filter(|known| !findings.contains(&Finding::Moved(known.name.clone())))
            {
                let Some(real) = current.iter().find(|real| real.stable_id() == known.stable_id()) else { continue };
                let Some(found) = all.iter().find(|found| found.id == real.id) else {
                    if real.disk_mode == DiskMode::IndependentNonpersistent {
                        continue;
                    }
                    return Err(Reason::Stores(format!("a restore loses {real:?}: {findings:?}")));
                };
                let discarded = usize::from(real.disk_mode == DiskMode::IndependentNonpersistent);
                // The list does not show the base below an unfinished tail. The model of moves reads that.
                if discarded == 1 && real.has_moved() && real.origin.is_some() && found.origin.is_none() {
                    continue;
                }
                let would_discard = found.disk_mode == DiskMode::IndependentNonpersistent && discarded == 0;
                let lacks_parent = found.origin.is_none() && real.origin.is_some();
                // After a move, earlier temporary writes lie in a layer above the base until that is merged into the top.
                let is_temporary = |layer: &&LayerId| {
                    !found.layers.contains(layer) && newest.mode_base(real.id).is_some_and(|base| base < **layer)
                };
                let lasting = real.layers[discarded..].iter().skip_while(is_temporary);
                if !lasting.eq(&found.layers[discarded..]) || would_discard || lacks_parent {
                    let taken_at = backup.applied();
                    let text =
                        format!("the backup of revision {taken_at} restores {real:?} as {found:?}: {findings:?}");
                    return Err(Reason::Stores(text));
                }
            }
        }
        self.stats.rebuilt_stacks += rebuilt;
        self.stats.skipped_restores += refused;
        if refused < self.metadata_backups.len() as u64 {
            self.stats.used.set(Feature::Restores, true);
        }
        Ok(())
    }
}

/// A member that the restore takes for in sync must have every write that all the real in-sync members have committed.
fn check_members(restored: &ClusterState, newest: &ClusterState, surveys: &[Survey]) -> Result<(), Reason> {
    let volumes = volumes(restored);
    let owners: BTreeMap<_, _> = volumes.iter().flat_map(|v| v.layers.iter().map(move |layer| (*layer, v))).collect();
    let (real_view, restored_view) = (newest.view_since(Revision(0)), restored.view_since(Revision(0)));
    let copies = surveys.iter().flat_map(|survey| survey.pgs.values());
    let chunks: BTreeSet<ChunkId> = copies.flat_map(|copy| copy.committed.keys().copied()).collect();
    for chunk in chunks {
        let Some(volume) = owners.get(&chunk.layer) else { continue };
        let in_sync = |view: &ClusterView| -> Option<Vec<&PgSurvey>> {
            let index = place_chunk(volume.placement_key, chunk.index, view.pools.get(&volume.pool)?.pg_count);
            let pg = PgId { pool: volume.pool, index };
            view.pgs.get(&pg)?.in_sync.iter().map(|osd| copy_of(surveys, *osd, pg)).collect()
        };
        let Some((real, chosen)) = in_sync(&real_view).zip(in_sync(&restored_view)) else { continue };
        let oldest = real.iter().map(|copy| copy.committed.get(&chunk).copied()).min().flatten();
        // A member may have committed a merge that is still undecided at the others. The upper chunk then has the data.
        let has_merged = |copy: &PgSurvey| {
            real.iter().filter_map(|other| other.merging.get(&chunk)).any(|(upper, merge)| {
                volume.layers.contains(&upper.layer) && copy.committed.get(upper).is_some_and(|at| at >= merge)
            })
        };
        if let Some(version) = oldest.filter(|version| *version != Version::NONE)
            && chosen.iter().any(|copy| !copy.has(chunk, version) && !has_merged(copy))
        {
            return Err(Reason::Stores(format!("a restore takes a member without {version:?} of {chunk} for in sync")));
        }
    }
    Ok(())
}

/// An OSD that has yet to carry out a split holds the child within the parent.
fn copy_of(surveys: &[Survey], osd: OsdId, pg: PgId) -> Option<&PgSurvey> {
    let survey = surveys.iter().find(|survey| survey.osd == osd && !survey.is_damaged)?;
    std::iter::successors(Some(pg), |pg| (pg.index > 0).then(|| parent_of(*pg))).find_map(|pg| survey.pgs.get(&pg))
}

fn volumes(state: &ClusterState) -> Vec<VolumeInfo> {
    match state.query(&ControlRequest::VolumeList) {
        Some(Ok(ControlReply::Volumes(volumes))) => volumes,
        other => panic!("listing volumes is never refused: {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use crate::aim::Aim;
    use crate::run::{Options, run_seed};

    #[test]
    fn restores_rebuild_stacks_after_faults() {
        let reports = (0..4).map(|seed| run_seed(seed, Options { aim: Some(Aim::Clones), ..Options::default() }));
        let passed = reports.inspect(|report| assert!(report.failure.is_none(), "{report}"));
        assert!(passed.map(|report| report.stats.rebuilt_stacks).sum::<u64>() >= 4);
    }
}
