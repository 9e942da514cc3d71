//! Describes a volume's stack in each barrier, for a restore of the metadata and for clients that cannot reach this service.

use crate::state::ClusterState;
use crate::state::volumes::backing::Backing;
use crate::state::volumes::volume::Volume;
use ashlar_types::control::BaseLayer;
use ashlar_types::lineage::{FormerStack, MoveRecord, OfferRule, StackRecord, TailRecord};
use ashlar_types::view::{Barrier, Lineage};
use ashlar_types::{LayerId, StackRevision, VolumeId};
use std::collections::BTreeSet;

/// Each further one takes a move that was cancelled after its cutover. A restore reports a longer chain as a loss.
pub(in crate::state) const FORMERS_MAX: usize = 4;

impl ClusterState {
    /// For a top layer that stops being temporary. A restore would discard it, so no PG may accept a write before it has
    /// stored the new flags, which a new stack revision ensures.
    pub(in crate::state) fn renew_lineage(&mut self, volume: VolumeId) {
        if self.rules().records_lineages() && self.backings().get(&volume).is_some_and(|backing| !backing.floor.closed)
        {
            let revision = &mut self.backing_mut(volume).stack_revision;
            revision.0 = revision.0.saturating_add(1);
            self.raise_floor(volume, |_| {});
        }
    }

    /// Describes the volumes of the barriers that a command has started, once it has made all its changes.
    pub(in crate::state) fn record_lineages(&mut self, first_barrier: u64) {
        for (_, barrier) in self.volumes.barriers.range(first_barrier..) {
            match self.encode_lineage(barrier) {
                Some(bytes) => self.volumes.lineages.insert(barrier.volume, bytes),
                None => self.volumes.lineages.remove(&barrier.volume),
            };
        }
    }

    pub(in crate::state) fn with_lineage(&self, barrier: &Barrier) -> Barrier {
        let mut barrier = barrier.clone();
        barrier.floor.lineage = self.volumes.lineages.get(&barrier.volume).map(|bytes| Lineage(bytes[..].into()));
        barrier
    }

    fn encode_lineage(&self, barrier: &Barrier) -> Option<Vec<u8>> {
        // The stack of a deleted or migrated volume does not hold its data.
        let volume = self.volumes.table.get(&barrier.volume)?;
        let backing = self.backing_of(volume);
        if !self.rules().records_lineages() || backing.floor.closed || backing.stack_revision == StackRevision::FIRST {
            return None;
        }
        let (record, rule) = (self.stack_record(barrier, backing, backing.top, volume.size), self.offer_rule(volume));
        Some(match self.move_record(barrier, volume, rule.is_some()) {
            Some(moved) => record.encode_with_move(&rule.unwrap_or_default(), &moved),
            None => record.encode(rule.as_ref()),
        })
    }

    fn stack_record(&self, barrier: &Barrier, backing: &Backing, top: LayerId, size: u64) -> StackRecord {
        StackRecord {
            barrier: barrier.id.to_be_bytes(),
            is_replica: self.is_mirror_replica(backing.id),
            is_nonpersistent: self.is_nonpersistent(backing.id),
            is_clone: self.base_of(backing).is_some(),
            size,
            top,
            steps: self.stack(top).windows(2).map(|pair| pair[0].0 - pair[1].0).collect(),
        }
    }

    fn move_record(&self, barrier: &Barrier, volume: &Volume, has_rule: bool) -> Option<MoveRecord> {
        if !self.rules().records_moves() || volume.stable_id.first_backing() == volume.id() {
            return None;
        }
        let backing = self.backing_of(volume);
        // Only a backup from before a move needs its snapshots, and those have the first stack revision.
        let moved = || volume.snapshots.values().filter(|snapshot| snapshot.revision == StackRevision::FIRST);
        let tail = backing.tail().filter(|_| self.base_below(backing, backing.top).is_some()).map(|(_, parent)| {
            TailRecord { parent, size: self.volumes.jobs.of(volume.id()).map_or(volume.size, |job| job.total()) }
        });
        let stack = self.stack(backing.top);
        let depth = |layer: LayerId| stack.binary_search_by(|other| layer.cmp(other)).ok();
        let needed = self.layers_below(moved().map(|snapshot| snapshot.layer).chain(tail.and_then(|it| it.parent)));
        let step = |layer: LayerId| self.volumes.layers[&layer].parent.map_or(0, |parent| layer.0 - parent.0);
        let branches: Vec<_> = needed.into_iter().filter(|it| depth(*it).is_none()).map(|it| (it, step(it))).collect();
        let snapshots = moved().filter_map(|snapshot| {
            let branch = || Some(stack.len() + branches.binary_search_by_key(&snapshot.layer, |(it, _)| *it).ok()?);
            Some((snapshot.id, u32::try_from(depth(snapshot.layer).or_else(branch)?).ok()?))
        });
        // After a revert in the middle of a move, the stack may not stand on the tail, and then reads no former (Q3).
        let is_former = |base: &BaseLayer| self.formers(volume.id()).any(|(former, _)| former == base.volume);
        let below = |base: &BaseLayer| self.base_below(self.backing(base.volume), base.layer);
        let bases = std::iter::successors(self.base_below(backing, backing.top), below);
        let formers = bases.take_while(is_former).take(FORMERS_MAX).map(|base| {
            let former = self.backing(base.volume);
            let stack = self.stack_record(barrier, former, base.layer, base.size);
            FormerStack { volume: former.id, pool: former.pool, placement_key: former.placement_key, stack }
        });
        // Until the tail is complete, the stack does not show the base that lies below it.
        let hidden_base = self.mode_base(volume.id()).filter(|base| !stack.contains(base)).map(|base| FormerStack {
            volume: volume.id(),
            pool: backing.pool,
            placement_key: backing.placement_key,
            stack: self.stack_record(barrier, backing, base, volume.size),
        });
        Some(MoveRecord {
            has_rule,
            stable_id: volume.stable_id,
            placement_key: backing.placement_key,
            is_encrypted: backing.key.is_some(),
            base: self.mode_base(volume.id()),
            snapshots: snapshots.collect(),
            formers: hidden_base.into_iter().chain(formers).collect(),
            branches,
            tail,
        })
    }

    /// The conditions under which this service would grant the stack (A3, U2). A migration needs a whole new grant (T1).
    fn offer_rule(&self, volume: &Volume) -> Option<OfferRule> {
        if !self.rules().offers_stacks() || self.is_leaving(volume.id()) {
            return None;
        }
        let attachments: Vec<_> = volume.own_attachments().map(|attachment| attachment.id).collect();
        let mut waits_for = if attachments.is_empty() { BTreeSet::new() } else { self.cut_with(volume.id()) };
        if volume.own_attachments().any(|attachment| attachment.shared) {
            waits_for.insert(volume.id());
        }
        Some(OfferRule { attachments, waits_for: waits_for.into_iter().collect() })
    }
}
