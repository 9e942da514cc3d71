//! The contents of a [`Lineage`]: the description of a volume's stack that each barrier leaves on the OSDs. A restore of
//! the metadata reads it (docs/decisions/061-restoring-metadata.md#lineage), and so does a primary that offers the stack
//! to a client (docs/decisions/026-stacks-are-named-by-clients.md#without-the-metadata-service).

use crate::view::Lineage;
use crate::{AttachmentId, LayerId, PoolId, STACK_LAYERS_MAX, SnapshotId, StableId, VolumeId};
use serde::{Deserialize, Serialize};

/// Stored with postcard, so its fields cannot change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackRecord {
    /// The barrier's id. It is big-endian, so that a newer record sorts last.
    pub barrier: [u8; 8],
    /// The top layer may hold a partial transfer of a mirror.
    pub is_replica: bool,
    pub is_nonpersistent: bool,
    pub is_clone: bool,
    pub size: u64,
    pub top: LayerId,
    /// The differences between the ids of neighbouring layers, which are shorter than the ids.
    pub steps: Vec<u64>,
}

/// Lets OSDs offer the stack to clients. It follows the record from level 6, unless only the metadata service can tell
/// clients how to go on.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferRule {
    /// The attachments of the volume itself, as opposed to those of its snapshots and jobs.
    pub attachments: Vec<AttachmentId>,
    /// Those attachments get the stack only while none of these volumes has a pending barrier.
    pub waits_for: Vec<VolumeId>,
}

/// Lets a restore find a volume that has moved to this id. It follows the rule, from level 7.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveRecord {
    /// If this is false, the rule before this record only holds its place.
    pub has_rule: bool,
    pub stable_id: StableId,
    pub placement_key: u64,
    pub is_encrypted: bool,
    /// The layer that a non-persistent volume falls back to.
    pub base: Option<LayerId>,
    /// The snapshots that came along, each with the position of its layer in the stack followed by `branches`.
    pub snapshots: Vec<(SnapshotId, u32)>,
    /// The earlier ids that an unfinished move still reads, the nearest first.
    pub formers: Vec<FormerStack>,
    /// The layers outside the stack that those snapshots or the tail need, each with the difference to its parent's id.
    /// That is 0 for a layer without a parent.
    pub branches: Vec<(LayerId, u64)>,
    pub tail: Option<TailRecord>,
}

/// Says that the lowest layer of the stack is still being filled from the top layer of the first former.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailRecord {
    /// The layer that the tail will stand on once it is complete.
    pub parent: Option<LayerId>,
    /// The bytes that its job covers.
    pub size: u64,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerStack {
    pub volume: VolumeId,
    pub pool: PoolId,
    pub placement_key: u64,
    pub stack: StackRecord,
}

impl MoveRecord {
    /// Returns `None` if the lineage has no such record.
    pub fn decode(lineage: &Lineage) -> Option<MoveRecord> {
        postcard::from_bytes::<(StackRecord, OfferRule, MoveRecord)>(&lineage.0).ok().map(|(.., moved)| moved)
    }
}

impl StackRecord {
    pub fn encode_with_move(&self, rule: &OfferRule, moved: &MoveRecord) -> Vec<u8> {
        postcard::to_vec(&(self, rule, moved)).expect("numbers always encode")
    }

    pub fn encode(&self, rule: Option<&OfferRule>) -> Vec<u8> {
        let bytes = match rule {
            Some(rule) => postcard::to_vec(&(self, rule)),
            None => postcard::to_vec(self),
        };
        bytes.expect("numbers always encode")
    }

    pub fn decode(lineage: &Lineage) -> Option<StackRecord> {
        postcard::from_bytes(&lineage.0).ok()
    }

    /// Returns `None` if the lineage has no rule.
    pub fn decode_with_rule(lineage: &Lineage) -> Option<(StackRecord, OfferRule)> {
        let (both, rest) = postcard::take_from_bytes(&lineage.0).ok()?;
        (rest.is_empty() || postcard::from_bytes::<MoveRecord>(rest).ok()?.has_rule).then_some(both)
    }

    /// Whether these layers of the stack hold nothing but a replica's first transfer.
    pub fn is_unfinished_copy(&self, live: &[LayerId]) -> bool {
        self.is_replica && live.len() == 1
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

    #[test]
    fn the_rule_follows_a_record_that_is_readable_without_it() {
        let plain = Lineage([0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 1, 9, 1, 1].into());
        let record = StackRecord::decode(&plain).expect("valid");
        assert_eq!((&record.encode(None)[..], StackRecord::decode_with_rule(&plain)), (&plain.0[..], None));
        let rule = OfferRule { attachments: vec![AttachmentId(7)], waits_for: vec![VolumeId(3), VolumeId(4)] };
        let extended = Lineage(record.encode(Some(&rule)).into());
        assert_eq!(extended.0[plain.0.len()..], [1, 7, 2, 3, 4]);
        assert_eq!(StackRecord::decode(&extended), StackRecord::decode(&plain));
        assert_eq!(StackRecord::decode_with_rule(&extended), Some((record, rule)));
    }

    #[test]
    fn a_move_follows_the_rule_and_can_withdraw_it() {
        let stack = [0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 1, 1, 9, 0];
        for has_rule in [0, 1] {
            let (head, end) = ([has_rule, 3, 77, 1, 1, 8, 1, 4, 2, 1, 6, 2, 78], [1, 7, 2, 1, 1, 7, 64]);
            let bytes = [&stack[..], &[0, 0], &head, &stack, &end].concat();
            let lineage = Lineage(bytes.clone().into());
            let (record, moved) =
                (StackRecord::decode(&lineage).expect("valid"), MoveRecord::decode(&lineage).expect("valid"));
            assert_eq!((moved.stable_id, moved.is_encrypted, moved.base), (StableId(3), true, Some(LayerId(8))));
            assert_eq!((moved.placement_key, moved.formers[0].placement_key), (77, 78));
            assert_eq!(moved.snapshots, [(SnapshotId(4), 2)]);
            assert_eq!((moved.formers[0].volume, moved.formers[0].pool), (VolumeId(6), PoolId(2)));
            assert_eq!(moved.branches, [(LayerId(7), 2)]);
            assert_eq!(moved.tail, Some(TailRecord { parent: Some(LayerId(7)), size: 64 }));
            assert_eq!(record.encode_with_move(&OfferRule::default(), &moved), bytes);
            assert_eq!(StackRecord::decode_with_rule(&lineage).is_some(), has_rule == 1);
        }
    }
}
