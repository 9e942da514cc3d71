//! Mirrors after a restore of the metadata, when the disks may be newer than the points that it names.

use super::volumes_of;
use crate::state::{ClusterState, Finding};
use ashlar_types::mirror::{Mirror, MirrorRole, PeerView};
use ashlar_types::survey::Survey;
use ashlar_types::{LayerId, Name, STACK_LAYERS_MAX, VolumeId};
use std::collections::BTreeSet;

impl ClusterState {
    /// `rebuilt` has the volumes whose stacks come from the disks, and `writable` those of them that were not replicas.
    pub(in crate::state) fn restore_mirrors(
        &mut self,
        surveys: &[Survey],
        findings: &[Finding],
        rebuilt: &BTreeSet<VolumeId>,
        writable: &BTreeSet<VolumeId>,
        now: u64,
    ) {
        let copies = surveys.iter().flat_map(|survey| &survey.pgs).map(|(_, copy)| copy);
        let chunks = copies.flat_map(|copy| copy.committed.keys().chain(copy.prepared.iter().map(|(chunk, _)| chunk)));
        let written: BTreeSet<LayerId> = chunks.map(|chunk| chunk.layer).collect();
        // The disks have the late writes of these points, or else a finding sets the points aside.
        self.volumes.mirrors.unsettled.clear();
        for mut mirror in self.mirrors().cloned().collect::<Vec<_>>() {
            let is_deleted = |id| self.volumes.table.get(&id).is_none_or(|volume| self.backing_of(volume).floor.closed);
            let has_lost_member = volumes_of(&mirror).any(is_deleted);
            mirror.members.retain(|member| !member.volume.is_some_and(is_deleted));
            if mirror.role != MirrorRole::Primary {
                if volumes_of(&mirror).any(|id| rebuilt.contains(&id)) {
                    self.keep_rebuilt(&mut mirror, rebuilt, now);
                } else if !has_lost_member {
                    self.restore_tops(&mut mirror, &written, now);
                }
            }
            if has_lost_member {
                // The other members become ordinary volumes, which must not show a partial transfer (M2).
                self.abort_transfer(&mut mirror);
                self.forget_mirror(mirror.id);
                continue;
            }
            if mirror.role == MirrorRole::Primary {
                self.volumes.mirrors.writable.insert(mirror.id);
            }
            // A difference from a damaged point would leave the two sides different without anyone noticing.
            if mirror.has_volumes() && findings.iter().any(|finding| may_damage(finding, &mirror)) {
                self.set_points_aside(&mut mirror, None);
                mirror.current_at = None;
                if mirror.role != MirrorRole::Primary {
                    let was_source = mirror.role.is_source() || volumes_of(&mirror).any(|id| writable.contains(&id));
                    mirror.has_own_writes |= was_source && self.rules().protects_replicas_without_points();
                    mirror.role = MirrorRole::Replica;
                }
            }
            (mirror.peer_view, mirror.resync, mirror.claim_until) = (PeerView::Unknown, None, 0);
            self.store_mirror(mirror);
        }
    }

    /// This side may have been promoted after the backup. Its clients' writes are then in the top layers (M6).
    fn restore_tops(&mut self, mirror: &mut Mirror, written: &BTreeSet<LayerId>, now: u64) {
        if mirror.incoming.is_none() && volumes_of(mirror).any(|id| written.contains(&self.backing(id).top)) {
            self.keep_contents(mirror, now);
            if let Some(newest) = mirror.newest() {
                self.reset_members(mirror, Some(newest.id), None);
            }
        }
        self.abort_transfer(mirror);
    }

    /// A rebuilt member holds a newer point or its clients' writes, which must outlast the coming full copy (M6).
    fn keep_rebuilt(&mut self, mirror: &mut Mirror, rebuilt: &BTreeSet<VolumeId>, now: u64) {
        let mut others = Mirror { incoming: mirror.incoming.take(), ..mirror.clone() };
        others.members.retain(|member| member.volume.is_none_or(|id| !rebuilt.contains(&id)));
        self.abort_transfer(&mut others);
        self.detach_members(mirror);
        self.keep_contents(mirror, now);
        for id in volumes_of(mirror) {
            let (stack, size) = (self.stack(self.backing(id).top), self.volumes.table[&id].size);
            if stack.len() > STACK_LAYERS_MAX {
                // There is no room above the snapshot.
                self.replace_top(id, Some(stack[2]), size);
            }
        }
    }

    /// M8
    pub(super) fn protects_data_without_point(&self, mirror: &Mirror) -> bool {
        self.rules().protects_replicas_without_points() && mirror.has_data_without_point()
    }

    /// M8: the operator may have deleted the snapshot of the restore as a duplicate of the volume.
    pub(super) fn keep_data_without_point(&mut self, mirror: &mut Mirror, now: u64) {
        let equals_a_snapshot = |id: VolumeId| {
            let volume = &self.volumes.table[&id];
            let below = self.chain(self.backing_of(volume).top).nth(1);
            let mut lasting = volume.snapshots.values().filter(|it| self.undo_of(it).is_none());
            lasting.any(|it| Some(it.layer) == below && it.revision == self.backing_of(volume).stack_revision)
        };
        if self.protects_data_without_point(mirror) && !volumes_of(mirror).all(equals_a_snapshot) {
            self.keep_contents(mirror, now);
        }
    }

    fn keep_contents(&mut self, mirror: &mut Mirror, now: u64) {
        let name = Name::new(&format!("restored-{}", self.applied)).expect("letters, digits and a hyphen");
        for volume in volumes_of(mirror) {
            self.take_snapshot(volume, name.clone(), now);
        }
        mirror.kept.push(name);
    }
}

fn may_damage(finding: &Finding, mirror: &Mirror) -> bool {
    match finding {
        Finding::Rebuilt(name)
        | Finding::WentBack(name)
        | Finding::LayersGone(name)
        | Finding::Moved(name)
        | Finding::Gone(name)
        | Finding::SnapshotsLost(name)
        | Finding::KeyLost(name) => mirror.members.iter().any(|member| member.name == *name),
        // These belong to volumes that have findings of their own, or that the backup does not know.
        Finding::UnknownLayers(_) => false,
        other => other.is_loss(),
    }
}
