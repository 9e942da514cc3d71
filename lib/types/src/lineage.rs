//! The contents of a [`Lineage`]: the description of a volume's stack that each barrier leaves on the OSDs. A restore of
//! the metadata reads it (docs/decisions/061-restoring-metadata.md#lineage), and so does a primary that offers the stack
//! to a client (docs/decisions/026-stacks-are-named-by-clients.md#without-the-metadata-service).

use crate::view::Lineage;
use crate::{AttachmentId, LayerId, STACK_LAYERS_MAX, VolumeId};
use serde::{Deserialize, Serialize};

/// Stored with postcard, so its fields cannot change.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferRule {
    /// The attachments of the volume itself, as opposed to those of its snapshots and jobs.
    pub attachments: Vec<AttachmentId>,
    /// Those attachments get the stack only while none of these volumes has a pending barrier.
    pub waits_for: Vec<VolumeId>,
}

impl StackRecord {
    pub fn encode(&self, rule: Option<&OfferRule>) -> Vec<u8> {
        let bytes = match rule {
            Some(rule) => postcard::to_stdvec(&(self, rule)),
            None => postcard::to_stdvec(self),
        };
        bytes.expect("numbers always encode")
    }

    pub fn decode(lineage: &Lineage) -> Option<StackRecord> {
        postcard::from_bytes(&lineage.0).ok()
    }

    /// Returns `None` if the lineage has no rule.
    pub fn decode_with_rule(lineage: &Lineage) -> Option<(StackRecord, OfferRule)> {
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
}
