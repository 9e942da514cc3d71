//! Turns a part that writes to an encrypted volume into the requests that OSDs get. The part's own fields always describe
//! the current request, and [`Plain`] keeps what the caller asked for.
//!
//! Y1: ciphertext can be replaced only in whole units. A block that a write enters or leaves within a unit is therefore
//!     changed by a compare-and-write, so that no write of another gateway to the same unit is lost.
//! Y2: zeroes have two stored forms, and the rest of a unit is unknown, so a compare-and-write starts with a guess of the
//!     stored bytes. After a miscompare it is repeated with the real ones, unless the caller's own comparison fails.

use super::base::blocks_from_base;
use super::cipher::{Cipher, UNIT_BYTES};
use super::data::{fragment_crcs, is_zeroes, zero_crcs, zeroes};
use super::part::Part;
use ashlar_types::{BLOCK_BYTES, BlockError, CHUNK_BYTES, Crc};
use ashlar_wire::IoKind;
use bytes::Bytes;

/// The part of the caller's request that is still to be done.
#[derive(Debug)]
pub(super) struct Plain {
    pub(super) kind: IoKind,
    offset: u32,
    len: u32,
    payload: Bytes,
}

impl Plain {
    /// The offset and length of the range that the next compare-and-write changes, if one is needed (Y1).
    fn guarded(&self) -> Option<(u32, u32)> {
        let (start, end) = (self.offset, self.offset + self.len);
        match self.kind {
            IoKind::CompareAndWrite => Some((start, self.len)),
            // It takes only whole blocks.
            IoKind::Fill => None,
            _ if !start.is_multiple_of(UNIT_BYTES) => {
                Some((start, end.min(start.next_multiple_of(BLOCK_BYTES)) - start))
            }
            _ if !end.is_multiple_of(UNIT_BYTES) => {
                let last = start.max(end - end % BLOCK_BYTES);
                Some((last, end - last))
            }
            _ => None,
        }
    }

    /// The new contents of a range within this one.
    fn data(&self, offset: u32, len: u32) -> Bytes {
        let skipped = if self.kind == IoKind::CompareAndWrite { self.len } else { offset - self.offset } as usize;
        if self.kind == IoKind::Zero { zeroes(len) } else { self.payload.slice(skipped..skipped + len as usize) }
    }

    /// What a compare-and-write of the caller expects.
    fn expected(&self) -> &[u8] {
        if self.kind == IoKind::CompareAndWrite { &self.payload[..self.len as usize] } else { &[] }
    }
}

impl Part {
    /// The position in the volume of a byte of the part's chunk.
    pub(super) fn position(&self, offset: u32) -> u64 {
        u64::from(self.chunk.0) * u64::from(CHUNK_BYTES) + u64::from(offset)
    }

    /// Whether it writes whole blocks of data that has been neither encrypted nor checksummed.
    pub(super) fn is_plain_blocks(&self) -> bool {
        let is_aligned = (self.offset | self.len).is_multiple_of(BLOCK_BYTES);
        self.kind == IoKind::Write && is_aligned && self.crcs.is_empty() && !is_zeroes(&self.payload)
    }

    /// Encrypts a writing part, unless that has been done.
    pub(super) fn seal(&mut self, cipher: &mut Cipher) {
        if self.plain.is_some() || !self.is_write() {
            return;
        }
        let plain = Plain { kind: self.kind, offset: self.offset, len: self.len, payload: self.payload.clone() };
        match plain.guarded() {
            Some((offset, len)) => {
                let start = offset - offset % UNIT_BYTES;
                (self.kind, self.offset) = (IoKind::CompareAndWrite, start);
                self.len = (offset + len).next_multiple_of(UNIT_BYTES) - start;
                let mut guess = vec![0; self.len as usize];
                if plain.kind == IoKind::CompareAndWrite {
                    guess[(offset - start) as usize..][..len as usize].copy_from_slice(plain.expected());
                    guess = cipher.encrypt(self.position(start), &guess).into();
                }
                let contents = cipher.decrypt(self.position(start), &guess);
                self.replace_stored(&plain, &guess, &contents, cipher);
            }
            None if plain.kind == IoKind::Zero => {}
            // Allocating zeroes reveals no more than discarding them, and needs no buffer.
            None if is_zeroes(&plain.payload) => self.crcs = zero_crcs(self.offset, self.len),
            None => {
                self.payload = cipher.encrypt(self.position(self.offset), &plain.payload);
                self.crcs = fragment_crcs(self.offset.into(), &self.payload);
            }
        }
        self.plain = Some(Box::new(plain));
    }

    /// Makes the part expect `stored`, which decrypts to `contents`, and write the caller's bytes over it.
    fn replace_stored(&mut self, plain: &Plain, stored: &[u8], contents: &[u8], cipher: &mut Cipher) {
        let (offset, len) = plain.guarded().expect("the part is a compare-and-write");
        let mut contents = contents.to_vec();
        contents[(offset - self.offset) as usize..][..len as usize].copy_from_slice(&plain.data(offset, len));
        let new = cipher.encrypt(self.position(self.offset), &contents);
        self.crcs = vec![Crc::of(stored), Crc::of(&new)];
        self.payload = [stored, &new].concat().into();
    }

    /// Y2. `stored` is what the OSD has in the part's range. `Ok` means that the part is ready to be repeated.
    pub(super) fn on_miscompare(&mut self, stored: &[u8], cipher: &mut Cipher) -> Result<(), BlockError> {
        let plain = self.plain.take().expect("the part is sealed");
        let contents = cipher.decrypt(self.position(self.offset), stored);
        let compared = contents.iter().skip(plain.offset.saturating_sub(self.offset) as usize);
        if let Some(at) = compared.zip(plain.expected()).position(|(found, expected)| found != expected) {
            return Err(BlockError::Differs { at: u32::try_from(at).expect("within a block") });
        }
        self.replace_stored(&plain, stored, &contents, cipher);
        self.plain = Some(plain);
        Ok(())
    }

    /// After a success, turns the part into what is left of the caller's request. Returns whether anything is.
    pub(super) fn advance(&mut self) -> bool {
        let Some(plain) = &mut self.plain else { return false };
        let Some((done, done_len)) = plain.guarded().filter(|(_, len)| *len < plain.len) else { return false };
        let offset = if done == plain.offset { done + done_len } else { plain.offset };
        let len = plain.len - done_len;
        if plain.kind != IoKind::Zero {
            plain.payload = plain.data(offset, len);
        }
        (plain.offset, plain.len) = (offset, len);
        true
    }

    /// Restores the caller's request, without checksums: it is sealed again before it is sent.
    pub(super) fn unseal(&mut self) {
        if let Some(plain) = self.plain.take() {
            Plain { kind: self.kind, offset: self.offset, len: self.len, payload: self.payload } = *plain;
            self.crcs.clear();
        }
    }

    /// Encrypts the blocks of the base that a write needs. The base has a key of its own, or none.
    pub(super) fn seal_base(&mut self, cipher: &mut Cipher) {
        let positions: Vec<u64> = blocks_from_base(self).into_iter().map(|offset| self.position(offset)).collect();
        for (block, position) in self.base.iter_mut().zip(positions).filter(|(block, _)| !is_zeroes(block)) {
            *block = cipher.encrypt(position, block);
        }
    }
}
