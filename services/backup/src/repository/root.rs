//! The names in a repository's root directory, which tell a plain repository from an encrypted one.
//!
//! The two kinds share no name. A version that cannot decrypt therefore sees none of the encrypted data, and cannot
//! take it for unused.

use super::{KeyError, Repository, RepositoryError};
use crate::record::is_directory;
use object_store::path::Path;
use uuid::Uuid;

const ENCRYPTED_SUFFIX: &str = ".encrypted";

/// A file that is named after the repository's identity.
#[derive(Clone, Copy, Debug)]
pub(super) enum IdentityFile {
    /// The empty file of a plain repository.
    Plain,
    Key,
}

impl IdentityFile {
    fn prefix(self) -> &'static str {
        match self {
            IdentityFile::Plain => "repository.",
            IdentityFile::Key => "key.",
        }
    }

    pub fn path(self, identity: Uuid) -> Path {
        Path::from(format!("{}{identity}", self.prefix()))
    }

    fn parse(self, name: &str) -> Option<Uuid> {
        let identity = name.strip_prefix(self.prefix())?.parse().ok()?;
        (self.path(identity).as_ref() == name).then_some(identity)
    }
}

/// Whether a name in the root is a volume's directory or an identity's file.
pub(super) fn is_entry(name: &str) -> bool {
    is_directory(name.strip_suffix(ENCRYPTED_SUFFIX).unwrap_or(name))
        || [IdentityFile::Plain, IdentityFile::Key].iter().any(|kind| kind.parse(name).is_some())
}

/// The entries of one kind of repository.
#[derive(Debug, Default)]
pub(super) struct Entries {
    pub identities: Vec<Uuid>,
    pub volumes: Vec<String>,
}

impl Entries {
    pub fn is_empty(&self) -> bool {
        self.identities.is_empty() && self.volumes.is_empty()
    }
}

#[derive(Debug, Default)]
pub(super) struct Root {
    pub plain: Entries,
    pub encrypted: Entries,
}

impl Repository {
    pub(super) fn volume_path(&self, volume_id: &str) -> Path {
        let suffix = if self.is_encrypted() { ENCRYPTED_SUFFIX } else { "" };
        Path::from_iter([format!("{volume_id}{suffix}")])
    }

    pub(super) async fn root(&self) -> Result<Root, RepositoryError> {
        let (listing, mut root) = (self.list(&Path::ROOT).await?, Root::default());
        for file in &listing.files {
            root.plain.identities.extend(IdentityFile::Plain.parse(&file.name));
            root.encrypted.identities.extend(IdentityFile::Key.parse(&file.name));
        }
        let links = listing.files.into_iter().filter(|file| file.is_broken_link).map(|file| file.name);
        for name in listing.directories.into_iter().chain(links) {
            let (entries, id) = match name.strip_suffix(ENCRYPTED_SUFFIX) {
                Some(id) => (&mut root.encrypted, id),
                None => (&mut root.plain, name.as_str()),
            };
            if is_directory(id) {
                entries.volumes.push(id.to_owned());
            }
        }
        // A listing of versions also has the directories that were created later.
        if self.as_of.is_some() && root.encrypted.identities.is_empty() {
            root.encrypted.volumes.clear();
        }
        Ok(root)
    }

    /// Fails if there is a passphrase and the repository is plain, or the other way round.
    pub(super) async fn entries(&self) -> Result<Entries, RepositoryError> {
        let Root { plain, encrypted } = self.root().await?;
        let place = self.place.clone();
        match (self.is_encrypted(), encrypted.is_empty()) {
            (false, true) => Ok(plain),
            (false, false) => Err(KeyError::PassphraseNeeded { place }.into()),
            (true, true) if !plain.is_empty() => Err(KeyError::NotEncrypted { place }.into()),
            (true, _) => Ok(encrypted),
        }
    }

    /// The key file, or the empty files that name a plain repository.
    pub(super) async fn identity_files(&self) -> Result<Vec<Path>, RepositoryError> {
        let kind = if self.is_encrypted() { IdentityFile::Key } else { IdentityFile::Plain };
        Ok(self.entries().await?.identities.into_iter().map(|identity| kind.path(identity)).collect())
    }

    /// The directories of all volumes that have any data here.
    pub async fn volumes(&self) -> Result<Vec<String>, RepositoryError> {
        Ok(self.entries().await?.volumes)
    }

    /// The directories of plain backups, which an older version may have put beside the encrypted ones.
    pub async fn plain_volumes(&self) -> Result<Vec<String>, RepositoryError> {
        Ok(self.root().await?.plain.volumes)
    }
}
