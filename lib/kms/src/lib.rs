//! The stores of master keys, which wrap the keys of volumes (docs/internals/encryption.md).
//!
//! [`KeyStores`] creates, uses and destroys a master key in any store. [`KeyFile`] is the default store.

#![forbid(unsafe_code)]

mod error;
mod file;
mod kmip;
mod name;
mod stores;
mod vault;

pub use error::KmsError;
pub use file::KeyFile;
pub use name::is_master_key_of;
pub use stores::KeyStores;
pub use vault::TokenLifetime;

use ashlar_seal::Key;
use ashlar_types::capability::Secret;
use ashlar_types::encryption::VolumeKey;

pub fn random_key() -> VolumeKey {
    VolumeKey([random_secret(), random_secret()])
}

fn random_secret() -> Secret {
    Secret(*Key::random().expose())
}

/// Runs file work on a thread that may block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, KmsError> + Send + 'static,
) -> Result<T, KmsError> {
    tokio::task::spawn_blocking(work).await.unwrap_or(Err(KmsError::Interrupted))
}
