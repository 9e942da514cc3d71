//! Creates, opens and rewraps the key of an encrypted repository, which the file `key.UUID` holds under a passphrase.
//!
//! The passphrase alone decides whether a process encrypts, so no change to the repository can make it write plaintext.

use super::cipher::{Cipher, RepositoryKey};
use super::root::{IdentityFile, Root};
use super::{Repository, RepositoryError, on_thread};
use ashlar_seal::{Contents, Envelope, EnvelopeError, Key, Passphrase, PassphraseError, PassphraseFile};
use object_store::ObjectStoreExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use uuid::Uuid;

/// Ours have 148 bytes.
const FILE_BYTES_MAX: usize = 4096;

/// Why a repository cannot be opened. None of these says anything about the data in it.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error(
        "{place} is encrypted, and no passphrase is given; use --passphrase-file, or set backup_passphrase_file in the \
         API's configuration"
    )]
    PassphraseNeeded { place: String },
    #[error(
        "the cluster knows {place} as an encrypted backup repository, and no passphrase is given; use \
         --passphrase-file, or set backup_passphrase_file in the API's configuration; plain backups need another place"
    )]
    WasEncrypted { place: String },
    #[error(
        "a passphrase is given, but {place} is not encrypted; leave the passphrase out, or create an encrypted \
         repository in an empty place with `ashlar backup init --encrypt`"
    )]
    NotEncrypted { place: String },
    #[error(
        "{place} holds no encrypted backup repository; mount or restore it, or create one with `ashlar backup init \
         --encrypt`"
    )]
    NoRepository { place: String },
    #[error("the passphrase does not open {place}; check the passphrase, and whether it has been changed")]
    WrongPassphrase { place: String },
    #[error("{place} holds encrypted backups, but its file key.UUID is missing; put back your copy of that file")]
    Missing { place: String },
    #[error("the key file {file} of {place} is damaged; put back your copy of that file")]
    Damaged { place: String, file: String },
    #[error("this version does not support the encryption of {place}; use a newer one")]
    Unsupported { place: String },
    #[error("{place} has several key files: {files}; move away all but the one that `ashlar backup init` has named")]
    Several { place: String, files: String },
    #[error("another process is initializing {place}; try again")]
    Contended { place: String },
    #[error(transparent)]
    Passphrase(#[from] PassphraseError),
}

#[derive(Debug)]
enum Source {
    Given(Arc<Passphrase>),
    File(PassphraseFile),
}

#[derive(Debug)]
pub(super) struct Encryption {
    source: Source,
    /// As of the last time that the key file was read.
    key: Mutex<Option<RepositoryKey>>,
}

impl Encryption {
    fn key(&self) -> MutexGuard<'_, Option<RepositoryKey>> {
        self.key.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn passphrase(self: &Arc<Self>) -> Result<Arc<Passphrase>, RepositoryError> {
        let this = self.clone();
        let read = on_thread(move || match &this.source {
            Source::Given(passphrase) => Ok(passphrase.clone()),
            Source::File(file) => file.read(),
        });
        Ok(read.await?.map_err(KeyError::from)?)
    }
}

impl Repository {
    /// Makes this an encrypted repository. The passphrase is checked when it is first needed.
    pub fn with_passphrase(self, passphrase: Passphrase) -> Repository {
        self.with_source(Source::Given(Arc::new(passphrase)))
    }

    /// Like [`Repository::with_passphrase`], for a daemon. The file is read by each [`Repository::unlock`].
    pub fn with_passphrase_file(self, path: PathBuf) -> Repository {
        self.with_source(Source::File(PassphraseFile::new(path)))
    }

    fn with_source(self, source: Source) -> Repository {
        Repository { encryption: Some(Arc::new(Encryption { source, key: Mutex::default() })), ..self }
    }

    /// Whether there is a passphrase. A repository of the other kind is refused.
    pub fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    /// Opens the key file anew, so that a daemon stops writing backups that its passphrase could not restore. Returns
    /// the repository's identity, or `None` if there is no passphrase.
    pub async fn unlock(&self) -> Result<Option<Uuid>, RepositoryError> {
        let Some(encryption) = &self.encryption else { return Ok(None) };
        Ok(Some(self.load_key(encryption).await?.identity()))
    }

    pub(crate) async fn cipher(&self) -> Result<Cipher, RepositoryError> {
        let Some(encryption) = &self.encryption else { return Ok(Cipher::Plain) };
        let known = encryption.key().clone();
        Ok(Cipher::Keyed(match known {
            Some(key) => key,
            None => self.load_key(encryption).await?,
        }))
    }

    /// The name of the key file of the repository with this identity.
    pub fn key_file_name(identity: Uuid) -> String {
        IdentityFile::Key.path(identity).into()
    }

    async fn load_key(&self, encryption: &Arc<Encryption>) -> Result<RepositoryKey, RepositoryError> {
        let passphrase = encryption.passphrase().await?;
        // The file that was read before spares a listing of the root, which has an entry for every volume.
        let known = encryption.key().as_ref().map(RepositoryKey::identity);
        let mut key = match known {
            Some(identity) => self.read_key(identity, &passphrase).await?,
            None => None,
        };
        if key.is_none() {
            key = self.read_key(self.find_key().await?, &passphrase).await?;
        }
        let key = key.ok_or_else(|| KeyError::Missing { place: self.place.clone() })?;
        *encryption.key() = Some(key.clone());
        Ok(key)
    }

    async fn find_key(&self) -> Result<Uuid, RepositoryError> {
        let (entries, place) = (self.entries().await?, self.place.clone());
        Err(RepositoryError::Key(match entries.identities[..] {
            [identity] => return Ok(identity),
            [] if entries.volumes.is_empty() => KeyError::NoRepository { place },
            [] => KeyError::Missing { place },
            _ => {
                let files = Vec::from_iter(entries.identities.into_iter().map(Repository::key_file_name));
                KeyError::Several { place, files: files.join(", ") }
            }
        }))
    }

    /// Returns `None` if the file does not exist.
    async fn read_key(
        &self,
        identity: Uuid,
        passphrase: &Arc<Passphrase>,
    ) -> Result<Option<RepositoryKey>, RepositoryError> {
        let (path, passphrase) = (IdentityFile::Key.path(identity), passphrase.clone());
        let opened = match self.read(&path, FILE_BYTES_MAX).await {
            Ok(file) => on_thread(move || Envelope::decode(Contents::RepositoryKey, &file)?.open(&passphrase)).await?,
            Err(RepositoryError::Missing { .. }) => return Ok(None),
            Err(RepositoryError::Damaged { .. }) => Err(EnvelopeError::Damaged),
            Err(error) => return Err(error),
        };
        let place = self.place.clone();
        Err(RepositoryError::Key(match opened.map(|bytes| Some(RepositoryKey(Key::new(bytes.try_into().ok()?)))) {
            Ok(Some(key)) if key.identity() == identity => return Ok(Some(key)),
            Ok(_) | Err(EnvelopeError::Damaged) => KeyError::Damaged { place, file: path.into() },
            Err(EnvelopeError::Unsupported) => KeyError::Unsupported { place },
            Err(EnvelopeError::WrongPassphrase) => KeyError::WrongPassphrase { place },
        }))
    }

    /// Gives the repository a key unless it is encrypted already, and returns whether it has. It refuses a place that
    /// holds plain backups, and never replaces a key that is lost.
    pub async fn encrypt(&self) -> Result<bool, RepositoryError> {
        let place = self.place.clone();
        let Some(encryption) = &self.encryption else { return Err(KeyError::PassphraseNeeded { place }.into()) };
        let Root { plain, encrypted } = self.root().await?;
        if !encrypted.is_empty() {
            return self.load_key(encryption).await.map(|_| false);
        }
        if !plain.volumes.is_empty() {
            return Err(KeyError::NotEncrypted { place }.into());
        }
        let key = RepositoryKey(Key::random());
        let file = wrap(&key, encryption.passphrase().await?).await?;
        // While its identity exists, other clusters would go on writing to the plain repository.
        if !plain.identities.is_empty() {
            self.delete(plain.identities.iter().map(|identity| IdentityFile::Plain.path(*identity)).collect()).await?;
        }
        let path = IdentityFile::Key.path(key.identity());
        self.store().await?.put(&path, file.into()).await?;
        // Each process writes and then lists, so of any two at least one sees the other, and withdraws.
        let Root { plain, encrypted } = self.root().await?;
        if !plain.is_empty() || encrypted.identities.iter().any(|identity| *identity != key.identity()) {
            self.delete(vec![path]).await?;
            return Err(KeyError::Contended { place }.into());
        }
        Ok(true)
    }

    /// Wraps the key under another passphrase, and returns the identity. The file is replaced atomically, so after an
    /// interruption one of the two passphrases opens it, and the call can be repeated.
    pub async fn change_passphrase(&self, new: Passphrase) -> Result<Uuid, RepositoryError> {
        let place = self.place.clone();
        let Some(encryption) = &self.encryption else { return Err(KeyError::PassphraseNeeded { place }.into()) };
        let new = Arc::new(new);
        match self.load_key(encryption).await {
            Ok(key) => {
                let file = wrap(&key, new.clone()).await?;
                let path = IdentityFile::Key.path(key.identity());
                // Without locks, the credentials need no permission to ask for a retention.
                let retention = match &self.bucket {
                    Some(bucket) => bucket.retention(&path).await.ok().flatten(),
                    None => None,
                };
                self.store().await?.put(&path, file.into()).await?;
                self.retain_file(&path, retention.filter(|retention| retention.until > crate::now())).await?;
            }
            // An earlier attempt may have succeeded.
            Err(RepositoryError::Key(KeyError::WrongPassphrase { .. })) => {}
            Err(error) => return Err(error),
        }
        let stored = self.read_key(self.find_key().await?, &new).await?;
        Ok(stored.ok_or(KeyError::Missing { place })?.identity())
    }
}

async fn wrap(key: &RepositoryKey, passphrase: Arc<Passphrase>) -> Result<Vec<u8>, RepositoryError> {
    let key = key.0.clone();
    let file = on_thread(move || Envelope::seal(Contents::RepositoryKey, key.expose(), &passphrase)).await?;
    Ok(file.map_err(KeyError::from)?)
}
