//! Seals bytes with AES-256-GCM, and binds them to a name. The result is the ciphertext, the tag and a salt.
//!
//! Hosts that share a key cannot share a counter, and random nonces of 96 bits are safe for only 2^32 objects. So each
//! object is sealed under a key of its own, which is derived from its random salt.

use crate::random;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use std::fmt;

pub const KEY_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
const SALT_BYTES: usize = 32;
/// What sealing adds to the length.
pub const SEAL_BYTES: usize = TAG_BYTES + SALT_BYTES;

#[derive(Clone)]
pub struct Key([u8; KEY_BYTES]);

impl Key {
    pub fn new(bytes: [u8; KEY_BYTES]) -> Key {
        Key(bytes)
    }

    pub fn random() -> Key {
        Key(random())
    }

    pub fn expose(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// Returns an independent key for each `purpose`. A key that has subkeys must not seal or hash anything itself.
    pub fn subkey(&self, purpose: &str) -> Key {
        Key(self.hash(purpose.as_bytes()))
    }

    /// Keyed BLAKE3. A key whose hashes are published must not seal anything.
    pub fn hash(&self, content: &[u8]) -> [u8; KEY_BYTES] {
        *blake3::keyed_hash(&self.0, content).as_bytes()
    }

    /// Encrypts in place. `content` is not copied if it has [`SEAL_BYTES`] of spare capacity.
    pub fn seal(&self, name: &[u8], mut content: Vec<u8>) -> Vec<u8> {
        let salt = random();
        let (cipher, nonce) = self.cipher(&salt);
        content.reserve_exact(SEAL_BYTES);
        cipher.seal_in_place_append_tag(nonce, Aad::from(name), &mut content).expect("no object has 64 GiB");
        content.extend_from_slice(&salt);
        content
    }

    /// Decrypts in place. Returns `None` unless this key has sealed exactly these bytes under this name.
    pub fn open(&self, name: &[u8], mut sealed: Vec<u8>) -> Option<Vec<u8>> {
        let (ciphertext, salt) = sealed.split_last_chunk_mut()?;
        let (cipher, nonce) = self.cipher(salt);
        let len = cipher.open_in_place(nonce, Aad::from(name), ciphertext).ok()?.len();
        sealed.truncate(len);
        Some(sealed)
    }

    fn cipher(&self, salt: &[u8; SALT_BYTES]) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&AES_256_GCM, &self.hash(salt)).expect("the hash has 256 bits");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_name_and_bytes_open() {
        let key = Key::random();
        let sealed = key.seal(b"a", b"content".to_vec());
        assert_eq!(sealed.len(), 7 + SEAL_BYTES);
        assert_eq!(key.open(b"a", sealed.clone()).as_deref(), Some(&b"content"[..]));
        assert_eq!(key.open(b"b", sealed.clone()), None);
        assert_eq!(key.subkey("other").open(b"a", sealed.clone()), None);
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!([key.open(b"a", changed), key.open(b"a", sealed[..at].to_vec())], [None, None], "byte {at}");
        }
    }

    #[test]
    fn sealing_again_uses_another_key_stream() {
        let key = Key::random();
        assert_ne!(key.seal(b"a", vec![0; 32])[..32], key.seal(b"a", vec![0; 32])[..32]);
    }
}
