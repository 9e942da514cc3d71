//! A file that a passphrase opens: a magic number, the key derivation's parameters, the sealed contents, and a checksum.
//!
//! The checksum has no key. It only tells a damaged file from a wrong passphrase, which the tag cannot.

use crate::derivation::{DERIVATION_BYTES, Derivation};
use crate::{Passphrase, PassphraseError, SEAL_BYTES};

const MAGIC_BYTES: usize = 8;
const HEADER_BYTES: usize = MAGIC_BYTES + DERIVATION_BYTES;

/// What an envelope holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contents {
    RepositoryKey,
    Metadata,
}

impl Contents {
    /// The last character is the version.
    fn magic(self) -> &'static [u8; MAGIC_BYTES] {
        match self {
            Contents::RepositoryKey => b"ASHLKEY1",
            Contents::Metadata => b"ASHLMDS1",
        }
    }

    /// Whether the file begins like an envelope with these contents, of any version.
    pub fn are_in(self, file: &[u8]) -> bool {
        file.starts_with(&self.magic()[..MAGIC_BYTES - 1])
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    #[error("the file is damaged or incomplete")]
    Damaged,
    #[error("this version does not support the file's encryption; use a newer one")]
    Unsupported,
    #[error("the passphrase is wrong")]
    WrongPassphrase,
}

/// An envelope that is intact, but not yet authenticated.
#[derive(Debug)]
pub struct Envelope<'a> {
    header: &'a [u8; HEADER_BYTES],
    derivation: Derivation,
    sealed: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Returns the file. It fails if the passphrase is too short, and may block for a key derivation.
    pub fn seal(contents: Contents, content: &[u8], passphrase: &Passphrase) -> Result<Vec<u8>, PassphraseError> {
        let derivation = passphrase.for_sealing()?;
        let mut file = [&contents.magic()[..], &derivation.encode()].concat();
        let sealed = passphrase.key(derivation).seal(&file, content.to_vec());
        file.extend_from_slice(&sealed);
        let checksum = blake3::hash(&file);
        file.extend_from_slice(checksum.as_bytes());
        Ok(file)
    }

    pub fn decode(contents: Contents, file: &'a [u8]) -> Result<Envelope<'a>, EnvelopeError> {
        let (body, checksum) = file.split_last_chunk::<{ blake3::OUT_LEN }>().ok_or(EnvelopeError::Damaged)?;
        let (header, sealed) = body.split_first_chunk::<HEADER_BYTES>().ok_or(EnvelopeError::Damaged)?;
        if blake3::hash(body) != *checksum || !contents.are_in(header) || sealed.len() < SEAL_BYTES {
            return Err(EnvelopeError::Damaged);
        }
        let derivation = header.last_chunk().and_then(Derivation::decode);
        let derivation = derivation.filter(|_| header.starts_with(contents.magic()));
        Ok(Envelope { header, derivation: derivation.ok_or(EnvelopeError::Unsupported)?, sealed })
    }

    /// Returns the contents. It may block for a key derivation.
    pub fn open(&self, passphrase: &Passphrase) -> Result<Vec<u8>, EnvelopeError> {
        passphrase.key(self.derivation).open(self.header, self.sealed.to_vec()).ok_or(EnvelopeError::WrongPassphrase)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by a second implementation, from the format's description.
    const GOLDEN: &[u8] = include_bytes!("../tests/metadata-1.bin");

    fn open(file: &[u8], passphrase: &str) -> Result<Vec<u8>, EnvelopeError> {
        Envelope::decode(Contents::Metadata, file)?.open(&Passphrase::new(passphrase).unwrap())
    }

    #[test]
    fn version_1_stays_readable_with_its_passphrase_only() {
        assert_eq!(open(GOLDEN, "correct horse battery").unwrap(), b"the state");
        assert_eq!(open(GOLDEN, "Correct horse battery"), Err(EnvelopeError::WrongPassphrase));
    }

    #[test]
    fn damage_is_not_taken_for_a_wrong_passphrase() {
        for at in 0..GOLDEN.len() {
            let mut changed = GOLDEN.to_vec();
            changed[at] ^= 1;
            for file in [&changed[..], &GOLDEN[..at]] {
                assert_eq!(open(file, "correct horse battery"), Err(EnvelopeError::Damaged), "byte {at}");
            }
        }
        assert_eq!(Envelope::decode(Contents::RepositoryKey, GOLDEN).unwrap_err(), EnvelopeError::Damaged);
    }

    #[test]
    fn a_change_with_a_fitting_checksum_is_refused() {
        let (version, memory) = (MAGIC_BYTES - 1, MAGIC_BYTES + 3);
        for (at, error) in [
            (version, EnvelopeError::Unsupported),
            (memory, EnvelopeError::Unsupported),
            (HEADER_BYTES - 1, EnvelopeError::WrongPassphrase),
            (HEADER_BYTES, EnvelopeError::WrongPassphrase),
        ] {
            let mut body = GOLDEN[..GOLDEN.len() - blake3::OUT_LEN].to_vec();
            body[at] ^= 2;
            let file = [&body[..], blake3::hash(&body).as_bytes()].concat();
            assert_eq!(open(&file, "correct horse battery"), Err(error), "byte {at}");
        }
    }

    #[test]
    fn a_new_envelope_needs_a_long_passphrase_and_has_the_documented_cost() {
        let seal = |passphrase| Envelope::seal(Contents::Metadata, b"the state", &Passphrase::new(passphrase).unwrap());
        assert!(matches!(seal("ääääääääääa"), Err(PassphraseError::TooShort)));
        let file = seal("twelve chars").unwrap();
        assert_eq!(file[..20], *b"ASHLMDS1\0\0\x01\0\x03\0\0\0\x04\0\0\0");
        assert_eq!(open(&file, "twelve chars").unwrap(), b"the state");
    }
}
