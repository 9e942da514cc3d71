//! The other files beside a process's credentials: those of the host's other roles, and the CA file for HTTPS clients.

use crate::{Credentials, Role, TrustError, pem_file};
use ashlar_system::atomic_file::directory_of;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Lists the files `ROLE.pem` and `ROLE-NAME.pem` beside `credentials`, other than that file itself.
pub fn siblings(credentials: &Path) -> Result<Vec<(Role, PathBuf)>, TrustError> {
    let directory = directory_of(credentials);
    let failed = |source| TrustError::File { action: "list", path: directory.to_owned(), source };
    let mut found = Vec::new();
    for entry in directory.read_dir().map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let stem = name.to_str().and_then(|name| name.strip_suffix(".pem"));
        let role = stem.and_then(|stem| stem.split('-').next()?.parse().ok());
        if let Some(role) = role.filter(|_| credentials.file_name() != Some(&name)) {
            found.push((role, credentials.with_file_name(name)));
        }
    }
    Ok(found)
}

/// Returns where an API with these credentials keeps the CA file for its clients.
pub fn ca_file(credentials: &Path) -> PathBuf {
    credentials.with_file_name("ca.crt")
}

/// Writes the CAs that `credentials` trust to [`ca_file`], unless it has them already.
pub fn write_ca_file(credentials: &Credentials) -> Result<(), TrustError> {
    let (path, mut trusted) = (ca_file(credentials.path()), credentials.trusted());
    // The file stays the same when the issuer changes.
    trusted.sort();
    let pem: String = trusted.iter().map(|der| pem_file::section("CERTIFICATE", der)).collect();
    if fs::read_to_string(&path).is_ok_and(|present| present == pem) {
        return Ok(());
    }
    pem_file::write(&path, pem.as_bytes())?;
    // The certificates are public, and `cp` keeps the mode in the copies that tenants get.
    let changed = fs::set_permissions(&path, Permissions::from_mode(0o644));
    changed.map_err(|source| TrustError::File { action: "set the permissions of", path, source })
}
