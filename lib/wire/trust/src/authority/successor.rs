//! A CA that replaces another. Its key is `authority-HASH.pem` until the host's certificates come from it, so that at
//! every moment the host has the key for each of its credentials.

use super::{Authority, own_params};
use crate::replacement::Succession;
use crate::{Fingerprint, TrustError, pem_file};
use ashlar_system::atomic_file::directory_of;
use ashlar_types::ClusterId;
use rcgen::Issuer;
use std::path::{Path, PathBuf};
use std::{fs, io};

const PREFIX: &str = "authority-";

impl Authority {
    /// Creates a new CA and saves its key beside `credentials`.
    pub fn create_successor(&self, cluster: ClusterId, credentials: &Path) -> Result<Succession, TrustError> {
        let new = Authority::generate(cluster)?;
        let cross = own_params(cluster).signed_by(&new.key.0, &Issuer::new(own_params(cluster), &self.key.0))?;
        new.save_as_successor(credentials)?;
        Ok(Succession { old: self.certificate.clone(), new: new.certificate, cross: cross.der().to_vec() })
    }

    pub fn save_as_successor(&self, credentials: &Path) -> Result<(), TrustError> {
        self.save(&successor_path(credentials, self.fingerprint()))
    }

    /// Loads the CA with this fingerprint, if its key is beside `credentials`.
    pub fn find(credentials: &Path, wanted: Fingerprint) -> Result<Option<Authority>, TrustError> {
        // In this order, a concurrent promotion cannot hide the key.
        for path in [successor_path(credentials, wanted), Authority::path_beside(credentials)] {
            match Authority::load(&path) {
                Ok(authority) if authority.fingerprint() == wanted => return Ok(Some(authority)),
                Err(TrustError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
                other => drop(other?),
            }
        }
        Ok(None)
    }

    /// Moves a successor's key to `authority.pem`, which destroys the old key. Also deletes the keys of abandoned
    /// replacements. Does nothing if the key has been moved already.
    pub fn promote(&self, credentials: &Path) -> Result<(), TrustError> {
        let (from, directory) = (successor_path(credentials, self.fingerprint()), directory_of(credentials));
        let _lock = pem_file::lock(credentials)?;
        let attempt = || {
            if !from.try_exists()? {
                return Ok(());
            }
            fs::rename(&from, Authority::path_beside(credentials))?;
            for entry in directory.read_dir()? {
                let name = entry?.file_name();
                let hash = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.strip_suffix(".pem"));
                if hash.is_some_and(|hash| hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit())) {
                    fs::remove_file(directory.join(name))?;
                }
            }
            fs::File::open(directory)?.sync_all()
        };
        attempt().map_err(|source| TrustError::File { action: "rename", path: from.clone(), source })
    }
}

fn successor_path(credentials: &Path, authority: Fingerprint) -> PathBuf {
    credentials.with_file_name(format!("{PREFIX}{authority}.pem"))
}
