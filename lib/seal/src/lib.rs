//! Authenticated encryption of backups (docs/decisions/045-encrypted-backups.md).
//!
//! A [`Key`] seals the objects of a repository. An [`Envelope`] is a file that a [`Passphrase`] opens: a repository's
//! key, or a metadata backup.

#![forbid(unsafe_code)]

mod derivation;
mod envelope;
mod key;
mod passphrase;

pub use envelope::{Contents, Envelope, EnvelopeError};
pub use key::{KEY_BYTES, Key, SEAL_BYTES};
pub use passphrase::{Passphrase, PassphraseError, PassphraseFile};

use ring::rand::{SecureRandom, SystemRandom};

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("every supported kernel has getrandom");
    bytes
}
