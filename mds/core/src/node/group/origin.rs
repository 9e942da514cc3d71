//! What each Raft message says about the process that sent it. It travels in the field for a snapshot, which Raft reads
//! only in `MsgSnapshot`.
//! Bytes: the revision and the era of the position, 8 each and little-endian, and then the address.

use ashlar_types::Revision;
use ashlar_types::history::Position;
use raft::eraftpb::{Message, MessageType};

pub(in crate::node) struct Origin<'a> {
    /// Of the state that the sender has applied.
    pub(in crate::node) position: Position,
    /// From the sender's configuration.
    pub(in crate::node) address: &'a str,
}

impl<'a> Origin<'a> {
    pub(in crate::node) fn of(message: &'a Message) -> Option<Origin<'a>> {
        if message.msg_type() == MessageType::MsgSnapshot {
            return None;
        }
        let (revision, rest) = message.get_snapshot().data.split_first_chunk::<8>()?;
        let (era, address) = rest.split_first_chunk::<8>()?;
        let position = Position { revision: Revision(u64::from_le_bytes(*revision)), era: u64::from_le_bytes(*era) };
        Some(Origin { position, address: std::str::from_utf8(address).ok()? })
    }

    pub(in crate::node) fn attach_to(&self, message: &mut Message) {
        if message.msg_type() != MessageType::MsgSnapshot {
            let (revision, era) = (self.position.revision.0.to_le_bytes(), self.position.era.to_le_bytes());
            message.mut_snapshot().data = [revision.as_slice(), era.as_slice(), self.address.as_bytes()].concat();
        }
    }
}
