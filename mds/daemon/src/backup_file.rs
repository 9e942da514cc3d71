//! The file of a metadata backup: the encoded state, either as it is or sealed under a passphrase.

use ashlar_mds_core::state::{ClusterState, FormatError};
use ashlar_seal::{Contents, Envelope, EnvelopeError, Passphrase, PassphraseError};
use std::borrow::Cow;

#[derive(Debug, thiserror::Error)]
pub enum BackupFileError {
    #[error("the backup is encrypted; give its passphrase with --passphrase-file")]
    PassphraseNeeded,
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    #[error(transparent)]
    Format(#[from] FormatError),
}

pub fn is_encrypted(file: &[u8]) -> bool {
    Contents::Metadata.are_in(file)
}

/// Returns the file for an encoded state. It may block for a key derivation.
pub fn encode<'a>(state: &'a [u8], passphrase: Option<&Passphrase>) -> Result<Cow<'a, [u8]>, PassphraseError> {
    Ok(match passphrase {
        Some(passphrase) => Envelope::seal(Contents::Metadata, state, passphrase)?.into(),
        None => state.into(),
    })
}

/// Reads a plain file with or without a passphrase. It may block for a key derivation.
pub fn decode(file: &[u8], passphrase: Option<&Passphrase>) -> Result<ClusterState, BackupFileError> {
    if !is_encrypted(file) {
        return Ok(ClusterState::decode(file)?);
    }
    let envelope = Envelope::decode(Contents::Metadata, file)?;
    Ok(ClusterState::decode(&envelope.open(passphrase.ok_or(BackupFileError::PassphraseNeeded)?)?)?)
}
