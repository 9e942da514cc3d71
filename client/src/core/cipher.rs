//! The stored form of an encrypted volume's bytes (docs/internals/encryption.md#blocks): AES-256-XTS, with each block as
//! a data unit and its number in the volume as the tweak.
//!
//! OSDs pad partial writes and apply discards with plain zeroes, so an AES block of zeroes is not ciphertext, and reads
//! as zeroes.

use ashlar_types::encryption::VolumeKey;
use ashlar_types::{BLOCK_BYTES, Crc};
use bytes::{Bytes, BytesMut};
use openssl::cipher_ctx::CipherCtx;
use openssl::error::ErrorStack;
use std::fmt;

/// XTS encrypts these independently, so a range that is aligned to them can be replaced without reading its block.
pub(super) const UNIT_BYTES: u32 = 16;

const UNIT: usize = UNIT_BYTES as usize;
const BLOCK: usize = BLOCK_BYTES as usize;

/// The system's OpenSSL does not accept the key, or offers no AES-256-XTS.
#[derive(Debug, thiserror::Error)]
#[error("OpenSSL cannot set up AES-256-XTS: {0}")]
pub struct CipherError(ErrorStack);

/// One volume's key, ready for use by one session.
pub struct Cipher {
    encrypter: CipherCtx,
    decrypter: CipherCtx,
}

impl Cipher {
    pub fn new(key: &VolumeKey) -> Result<Cipher, CipherError> {
        let (xts, key) = (openssl::cipher::Cipher::aes_256_xts(), key.to_bytes());
        let set_up = || {
            let (mut encrypter, mut decrypter) = (CipherCtx::new()?, CipherCtx::new()?);
            encrypter.encrypt_init(Some(xts), Some(&key), None)?;
            decrypter.decrypt_init(Some(xts), Some(&key), None)?;
            Ok(Cipher { encrypter, decrypter })
        };
        set_up().map_err(CipherError)
    }

    /// Another one with the same key, for another thread.
    pub(super) fn duplicate(&self) -> Cipher {
        let copy = |context: &CipherCtx| {
            let copied = CipherCtx::new().and_then(|mut new| new.copy(context).map(|()| new));
            copied.expect("only an allocation can fail")
        };
        Cipher { encrypter: copy(&self.encrypter), decrypter: copy(&self.decrypter) }
    }

    /// Returns the stored form of the bytes that begin at `offset` of the volume. Only whole units can be decrypted.
    pub fn encrypt(&mut self, offset: u64, plaintext: &[u8]) -> Bytes {
        by_blocks(offset, plaintext, |number, block| {
            let (context, len) = (&mut self.encrypter, block.len());
            let started = context.encrypt_init(None, None, Some(&tweak(number)));
            started.and_then(|()| context.cipher_update_inplace(block, len)).expect("the key and length are valid");
        })
    }

    /// The inverse of [`Cipher::encrypt`]. The range must be aligned to units.
    pub fn decrypt(&mut self, offset: u64, stored: &[u8]) -> Bytes {
        by_blocks(offset, stored, |number, block| self.decrypt_block(number, block))
    }

    /// Decrypts the payload of a read reply, whose `blocks` begin with number `first`.
    pub(super) fn decrypt_present(&mut self, first: u64, blocks: &[Option<Crc>], stored: Bytes) -> Bytes {
        self.decrypt_blocks((first..).zip(blocks).filter_map(|(number, crc)| crc.map(|_| number)), stored)
    }

    /// Decrypts whole blocks that need not be adjacent. They are copied only if their
    /// buffer is shared, which that of a large reply is not.
    fn decrypt_blocks(&mut self, numbers: impl Iterator<Item = u64>, stored: Bytes) -> Bytes {
        let mut blocks = BytesMut::from(stored);
        for (number, block) in numbers.zip(blocks.as_chunks_mut::<BLOCK>().0) {
            self.decrypt_block(number, block);
        }
        blocks.freeze()
    }

    fn decrypt_block(&mut self, number: u64, block: &mut [u8]) {
        let is_hole = |unit: &[u8; UNIT]| u128::from_ne_bytes(*unit) == 0;
        let units = block.as_chunks::<UNIT>().0;
        // Without an early exit, this scan is vectorised.
        let has_holes = units.iter().fold(false, |found, unit| found | is_hole(unit));
        let holes: Vec<bool> = if has_holes { units.iter().map(is_hole).collect() } else { Vec::new() };
        let (context, len) = (&mut self.decrypter, block.len());
        let started = context.decrypt_init(None, None, Some(&tweak(number)));
        started.and_then(|()| context.cipher_update_inplace(block, len)).expect("the key and length are valid");
        for (unit, _) in block.as_chunks_mut::<UNIT>().0.iter_mut().zip(holes).filter(|(_, is_hole)| *is_hole) {
            unit.fill(0);
        }
    }
}

fn tweak(block: u64) -> [u8; 16] {
    u128::from(block).to_le_bytes()
}

/// Applies `transform` to each block of a copy of the range. A partial block is padded with zeroes meanwhile.
fn by_blocks(offset: u64, bytes: &[u8], mut transform: impl FnMut(u64, &mut [u8])) -> Bytes {
    let lead = (offset % u64::from(BLOCK_BYTES)) as usize;
    let mut output = Vec::with_capacity((lead + bytes.len()).next_multiple_of(UNIT));
    output.resize(lead, 0);
    let (first, rest) = bytes.split_at(bytes.len().min(BLOCK - lead));
    // Each block is transformed while it is still in the cache.
    for (index, piece) in [first].into_iter().chain(rest.chunks(BLOCK)).enumerate() {
        output.extend_from_slice(piece);
        output.resize(output.len().next_multiple_of(UNIT).max(UNIT), 0);
        transform(offset / u64::from(BLOCK_BYTES) + index as u64, &mut output[index * BLOCK..]);
    }
    Bytes::from(output).slice(lead..lead + bytes.len())
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cipher").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(text: &str) -> Vec<u8> {
        (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
    }

    fn cipher() -> Cipher {
        let key = "2718281828459045235360287471352662497757247093699959574966967627\
                   3141592653589793238462643383279502884197169399375105820974944592";
        Cipher::new(&VolumeKey::from_bytes(&hex(key)).unwrap()).unwrap()
    }

    /// Vectors 10 to 14 are those for AES-256. Their 512-byte data units are the start of a block. Each ciphertext is
    /// given by its start and its SHA-256.
    #[test]
    fn the_vectors_of_ieee_1619_pass() {
        let plaintext: Vec<u8> = (0..=255).chain(0..=255).collect();
        for (block, start, sha_256) in [
            (
                0xff,
                "1c3b3a102f770386e4836c99e370cf9b",
                "e97e974fa393af794f7a4684395814cf820de60a01eaec677d87b452e316b364",
            ),
            (
                0xffff,
                "77a31251618a15e6b92d1d66dffe7b50",
                "def4fad29e95dfe1a24b1ad4620f86d7be094cced5b19e0b121aa82d9e6baf98",
            ),
            (
                0xff_ffff,
                "e387aaa58ba483afa7e8eb469778317e",
                "8bf44861a081dd660d91ce615b5cdfb4d5df9d72c3025c12e67cc0ae097fa5d5",
            ),
            (
                0xffff_ffff,
                "bf53d2dade78e822a4d949a9bc6766b0",
                "c706140a11affda7402234f5e6331eacbfeb687d8e80d83962691823bb3636f0",
            ),
            (
                0xff_ffff_ffff,
                "64497e5a831e4a932c09be3e5393376d",
                "afba71abc4e95b186d89a63a5437c1bafcfd1a18ca273970c534aba4f8d05282",
            ),
        ] {
            let stored = cipher().encrypt(block * 4096, &plaintext);
            assert_eq!(stored[..16], hex(start), "{block:#x}");
            assert_eq!(openssl::sha::sha256(&stored)[..], hex(sha_256), "{block:#x}");
            assert_eq!(cipher().decrypt(block * 4096, &stored), plaintext);
        }
    }

    #[test]
    fn a_range_is_stored_as_it_would_be_in_whole_blocks() {
        let plaintext: Vec<u8> = (0..3 * BLOCK).map(|at| (at / 3) as u8).collect();
        let whole = cipher().encrypt(1 << 40, &plaintext);
        for (start, end) in [(0, 16), (16, 32), (512, 4096), (4080, 4112), (3584, 8704), (8192, 12288)] {
            let offset = (1 << 40) + start as u64;
            assert_eq!(cipher().encrypt(offset, &plaintext[start..end]), whole[start..end]);
            assert_eq!(cipher().decrypt(offset, &whole[start..end]), plaintext[start..end]);
        }
    }

    #[test]
    fn stored_zeroes_and_encrypted_zeroes_both_read_as_zeroes() {
        let mut plaintext = vec![7; BLOCK];
        plaintext[..512].fill(0);
        let mut stored = cipher().encrypt(4096, &plaintext).to_vec();
        assert_ne!(stored[..512], [0; 512]);
        stored[1024..1040].fill(0);
        plaintext[1024..1040].fill(0);
        assert_eq!(cipher().decrypt_blocks([1].into_iter(), stored.into()), plaintext);
    }

    #[test]
    fn blocks_are_decrypted_in_place_unless_their_buffer_is_shared() {
        let plaintext = vec![7; 2 * BLOCK];
        let mut frame = BytesMut::zeroed(512);
        frame.extend_from_slice(&cipher().encrypt(0, &plaintext));
        let stored = frame.split().freeze().slice(512..);
        drop(frame);
        let address = stored.as_ptr();
        assert_eq!(cipher().decrypt_blocks(0.., stored.clone()), plaintext);
        let decrypted = cipher().decrypt_blocks(0.., stored);
        assert_eq!((decrypted.as_ptr(), &decrypted[..]), (address, &plaintext[..]));
    }
}
