//! The addresses of the metadata nodes as a host last saw them, one on each line. They let a daemon or a command find
//! the cluster when every node in its configuration is gone.
//!
//! The file is beside the credentials, because the systemd units may write there. It is only a hint: nodes are
//! authenticated by their certificates.

use crate::{TrustError, pem_file};
use std::path::Path;

const FILE_NAME: &str = "mds-nodes";

/// Returns `None` if this host keeps no list.
pub fn load(credentials: &Path) -> Option<Vec<String>> {
    let text = std::fs::read_to_string(credentials.with_file_name(FILE_NAME)).ok()?;
    Some(text.lines().map(str::to_owned).collect())
}

pub fn save(credentials: &Path, addresses: &[String]) -> Result<(), TrustError> {
    pem_file::write(&credentials.with_file_name(FILE_NAME), (addresses.join("\n") + "\n").as_bytes())
}

/// Updates the list if this host keeps one. A failure is only logged.
pub fn update(credentials: &Path, addresses: &[String]) {
    if load(credentials).is_some_and(|old| old != addresses)
        && let Err(error) = save(credentials, addresses)
    {
        tracing::warn!(%error, "cannot record the addresses of the metadata nodes");
    }
}
