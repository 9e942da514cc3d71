//! The work on payloads that a session can leave to other threads: the checksums and encryption of writes of whole blocks,
//! and the verification and decryption of reads. The session still decides everything.
//!
//! A write that has been left to a codec has no checksums, so no OSD would store it unencrypted.

use super::cipher::Cipher;
use super::data::{fragment_crcs, verify};
use ashlar_types::{BLOCK_BYTES, CHUNK_BYTES, OpId, OpNumber, SessionId, VolumeId};
use ashlar_wire::{IoKind, IoReply, IoRequest, IoStatus, Message, OverReply, OverRequest};
use std::collections::BTreeMap;

/// All messages on a link of a session that [delegates](super::VolumeClient::delegate_payloads) pass through one.
#[derive(Debug)]
pub struct Codec {
    session: SessionId,
    volume: VolumeId,
    cipher: Option<Cipher>,
    /// The position in the volume, and the length, of each read that may still be answered.
    reads: BTreeMap<OpNumber, (u64, u32)>,
}

/// A message that has passed through [`Codec::open`].
#[derive(Debug)]
pub struct Opened {
    pub(super) message: Message,
    /// If the payload is verified plaintext, the position of the read that it answers.
    pub(super) plaintext_of: Option<(VolumeId, u64)>,
}

/// Leaves the verification and decryption to the session.
impl From<Message> for Opened {
    fn from(message: Message) -> Opened {
        Opened { message, plaintext_of: None }
    }
}

impl Codec {
    pub(super) fn new(session: SessionId, volume: VolumeId, cipher: Option<Cipher>) -> Codec {
        Codec { session, volume, cipher, reads: BTreeMap::new() }
    }

    /// Completes an outgoing message. False if it is a request for the volume before or after a cutover, which has
    /// another key. It must not be sent then.
    #[must_use]
    pub fn seal(&mut self, message: &mut Message) -> bool {
        let request: &mut IoRequest = match message {
            Message::IoRequest(request) | Message::OverRequest(OverRequest { request, .. }) => request,
            Message::StagedWrite(staged) => &mut staged.request,
            _ => return true,
        };
        if request.volume != self.volume {
            return false;
        }
        let position = u64::from(request.chunk.index.0) * u64::from(CHUNK_BYTES) + u64::from(request.offset);
        if request.kind == IoKind::Read {
            while let Some(oldest) = self.reads.first_entry().filter(|it| *it.key() < request.lowest_unanswered) {
                oldest.remove();
            }
            self.reads.insert(request.op.number, (position, request.len));
        } else if request.kind == IoKind::Write && request.crcs.is_empty() {
            if let Some(cipher) = &mut self.cipher {
                request.payload = cipher.encrypt(position, &request.payload);
            }
            request.crcs = fragment_crcs(position, &request.payload);
        }
        true
    }

    /// A damaged reply stays as it is, so that the session finds the damage itself.
    pub fn open(&mut self, mut message: Message) -> Opened {
        let position = match &mut message {
            Message::IoReply(reply) | Message::OverReply(OverReply { reply, .. }) => self.open_read(reply),
            _ => None,
        };
        Opened { message, plaintext_of: position.map(|position| (self.volume, position)) }
    }

    fn open_read(&mut self, reply: &mut IoReply) -> Option<u64> {
        let OpId { session, number } = reply.op;
        if session != self.session || reply.status != IoStatus::Ok {
            return None;
        }
        let (position, len) = self.reads.remove(&number)?;
        verify((position % u64::from(CHUNK_BYTES)) as u32, len, &reply.blocks, &reply.payload).ok()?;
        if let Some(cipher) = &mut self.cipher {
            let first = position / u64::from(BLOCK_BYTES);
            reply.payload = cipher.decrypt_present(first, &reply.blocks, std::mem::take(&mut reply.payload));
        }
        Some(position)
    }
}
