//! Names and seals the objects of a repository (docs/decisions/045-encrypted-backups.md).

use super::RepositoryError;
use crate::manifest::Hash;
use ashlar_seal::{Key, SEAL_BYTES};
use bytes::Bytes;
use object_store::path::Path;
use uuid::Uuid;

/// The key of an encrypted repository. Only its subkeys are used.
#[derive(Clone, Debug)]
pub(crate) struct RepositoryKey(pub(super) Key);

impl RepositoryKey {
    /// It is derived from the key, so a cluster that remembers the identity also notices another key.
    pub(super) fn identity(&self) -> Uuid {
        let hash = Hash::from_bytes(*self.0.subkey("identity").expose());
        Uuid::from_u128(hash.short())
    }

    fn sealing(&self) -> Key {
        self.0.subkey("objects")
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Cipher {
    Plain,
    Keyed(RepositoryKey),
}

impl Cipher {
    /// The name of an object. With a key, equal contents have unrelated names in different directories.
    pub(super) fn hash(&self, directory: &Path, content: &[u8]) -> Hash {
        match self {
            Cipher::Plain => Hash::of(content),
            Cipher::Keyed(key) => Hash::from_bytes(key.0.subkey("names").subkey(directory.as_ref()).hash(content)),
        }
    }

    /// The length of the file that holds so many bytes.
    pub(crate) fn stored_len(&self, len: usize) -> usize {
        match self {
            Cipher::Plain => len,
            Cipher::Keyed(_) => len + SEAL_BYTES,
        }
    }

    /// Encrypts on another thread, so that the caller's thread goes on reading the volume.
    pub(super) async fn seal(&self, path: &Path, content: Vec<u8>) -> Result<Vec<u8>, RepositoryError> {
        let Cipher::Keyed(key) = self else { return Ok(content) };
        let (key, name) = (key.sealing(), path.to_string());
        super::on_thread(move || key.seal(name.as_bytes(), content)).await
    }

    pub(super) async fn open(&self, path: &Path, stored: Bytes) -> Result<Bytes, RepositoryError> {
        let Cipher::Keyed(key) = self else { return Ok(stored) };
        let (key, name) = (key.sealing(), path.to_string());
        let content = super::on_thread(move || key.open(name.as_bytes(), stored.into())).await?;
        content.map(Bytes::from).ok_or_else(|| RepositoryError::Unauthentic { path: path.to_string() })
    }
}
