//! The description of a volume's stack that each barrier leaves on the OSDs, so that a restore can find the layers that
//! are newer than its backup (docs/decisions/061-restoring-metadata.md#lineage).

use super::ClusterState;
use ashlar_types::view::{Barrier, Lineage};
use ashlar_types::{LayerId, Level, STACK_LAYERS_MAX, StackRevision, VolumeId};
use serde::{Deserialize, Serialize};

/// Stored with postcard, so fields can only be appended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StackRecord {
    /// Big-endian, so that a newer record sorts last.
    barrier: [u8; 8],
    /// The top layer may hold a partial transfer of a mirror.
    pub is_replica: bool,
    pub is_nonpersistent: bool,
    pub is_clone: bool,
    pub size: u64,
    top: LayerId,
    /// The differences between the ids of neighbouring layers, which are shorter than the ids.
    steps: Vec<u64>,
}

impl StackRecord {
    pub fn decode(lineage: &Lineage) -> Option<StackRecord> {
        postcard::from_bytes(&lineage.0).ok()
    }

    /// The layers, top first, or `None` if they do not form a stack.
    pub fn layers(&self) -> Option<Vec<LayerId>> {
        let mut layers = vec![self.top];
        for step in &self.steps {
            layers.push(LayerId(layers.last()?.0.checked_sub(*step).filter(|_| *step > 0)?));
        }
        (layers.len() <= STACK_LAYERS_MAX).then_some(layers)
    }
}

impl ClusterState {
    /// For a top layer that stops being temporary. A restore would discard it, so no PG may accept a write before it has
    /// stored the new flags, which a new stack revision ensures.
    pub(super) fn renew_lineage(&mut self, volume: VolumeId) {
        if self.level() >= Level::FIVE && self.volumes.get(&volume).is_some_and(|record| !record.floor.closed) {
            let revision = &mut self.volume_mut(volume).stack_revision;
            revision.0 = revision.0.saturating_add(1);
            self.raise_floor(volume, |_| {});
        }
    }

    /// Describes the volumes of the barriers that a command has started, once it has made all its changes.
    pub(super) fn record_lineages(&mut self, first_barrier: u64) {
        for (_, barrier) in self.barriers.range(first_barrier..) {
            match self.encode_lineage(barrier) {
                Some(bytes) => self.lineages.insert(barrier.volume, bytes),
                None => self.lineages.remove(&barrier.volume),
            };
        }
    }

    pub(super) fn with_lineage(&self, barrier: &Barrier) -> Barrier {
        let mut barrier = barrier.clone();
        barrier.floor.lineage = self.lineages.get(&barrier.volume).map(|bytes| Lineage(bytes[..].into()));
        barrier
    }

    fn encode_lineage(&self, barrier: &Barrier) -> Option<Vec<u8>> {
        let volume = &self.volumes[&barrier.volume];
        // The stack of a deleted or migrated volume does not hold its data.
        let is_gone = volume.hidden || volume.floor.closed;
        if self.level() < Level::FIVE || is_gone || volume.stack_revision == StackRevision::FIRST {
            return None;
        }
        let record = StackRecord {
            barrier: barrier.id.to_be_bytes(),
            is_replica: self.is_mirror_replica(volume.id),
            is_nonpersistent: self.is_nonpersistent(volume.id),
            is_clone: self.base_of(volume).is_some(),
            size: volume.size,
            top: volume.top,
            steps: self.stack(volume.top).windows(2).map(|pair| pair[0].0 - pair[1].0).collect(),
        };
        Some(postcard::to_stdvec(&record).expect("numbers always encode"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layers(tail: &[u8]) -> Option<Vec<u64>> {
        let record =
            StackRecord::decode(&Lineage([&[0, 0, 0, 0, 0, 0, 0, 5, 1, 0, 0, 0x80, 0x20], tail].concat().into()))?;
        assert!(record.is_replica && !record.is_nonpersistent && !record.is_clone && record.size == 4096);
        Some(record.layers()?.iter().map(|layer| layer.0).collect())
    }

    #[test]
    fn stored_bytes_keep_their_meaning_and_invalid_stacks_are_rejected() {
        assert_eq!(layers(&[9, 2, 1, 5]), Some(vec![9, 8, 3]));
        for invalid in [&[9, 2, 1, 0][..], &[9, 2, 1, 9], &[9, 2, 1]] {
            assert_eq!(layers(invalid), None);
        }
    }
}
