//! The hash functions of DH-HMAC-CHAP and of TLS keys, by their NVMe identifiers.

use openssl::error::ErrorStack;
use openssl::hash::{MessageDigest, hash};
use openssl::pkey::PKey;
use openssl::sign::Signer;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256 = 1,
    Sha384 = 2,
    Sha512 = 3,
}

impl Hash {
    pub const ALL: [Hash; 3] = [Hash::Sha256, Hash::Sha384, Hash::Sha512];

    pub fn from_id(id: u8) -> Option<Hash> {
        Hash::ALL.into_iter().find(|hash| *hash as u8 == id)
    }

    pub fn bytes(self) -> usize {
        self.algorithm().size()
    }

    pub fn digest(self, data: &[u8]) -> Result<Vec<u8>, ErrorStack> {
        Ok(hash(self.algorithm(), data)?.to_vec())
    }

    pub fn hmac(self, key: &[u8], parts: &[&[u8]]) -> Result<Vec<u8>, ErrorStack> {
        let key = PKey::hmac(key)?;
        Signer::new(self.algorithm(), &key)?.sign_oneshot_to_vec(&parts.concat())
    }

    fn algorithm(self) -> MessageDigest {
        match self {
            Hash::Sha256 => MessageDigest::sha256(),
            Hash::Sha384 => MessageDigest::sha384(),
            Hash::Sha512 => MessageDigest::sha512(),
        }
    }
}

/// Compares in constant time. OpenSSL's function alone would panic if the lengths differ.
pub(crate) fn is_same_mac(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && openssl::memcmp::eq(left, right)
}
