//! How the user who ran `ashlar up` finds its credentials by nothing but an address: a symbolic link for each port on loopback, in
//! `~/.local/state/ashlar/`. A link that is out of date gives nothing away: another cluster's node fails the handshake.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The file that `$ASHLAR_CREDENTIALS` names; it goes before any that is found.
pub fn named() -> Option<PathBuf> {
    std::env::var_os("ASHLAR_CREDENTIALS").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// The administrator's credentials for a cluster of this user with a metadata node at one of these addresses.
pub fn find(addresses: &[String]) -> Option<PathBuf> {
    addresses.iter().find_map(|address| fs::canonicalize(link(address)?).ok())
}

/// The node at `address` is reached with these credentials from now on, or with none.
pub fn remember(address: &str, credentials: Option<&Path>) -> io::Result<()> {
    let Some((folder, link)) = folder().zip(link(address)) else { return Ok(()) };
    if fs::read_link(&link).ok().as_deref() == credentials {
        return Ok(());
    }
    fs::create_dir_all(&folder)?;
    // With those of clusters whose folders were deleted.
    for path in fs::read_dir(folder)?.flatten().map(|entry| entry.path()) {
        if path == link || !path.exists() {
            // Another command may have been faster.
            let _ = fs::remove_file(path);
        }
    }
    credentials.map_or(Ok(()), |credentials| std::os::unix::fs::symlink(credentials, link))
}

/// The port of `HOST:PORT`, if that is on loopback.
pub fn loopback_port(address: &str) -> Option<u16> {
    match address.strip_prefix("localhost:") {
        Some(port) => port.parse().ok(),
        None => address.parse::<SocketAddr>().ok().filter(|at| at.ip().is_loopback()).map(|at| at.port()),
    }
}

fn link(address: &str) -> Option<PathBuf> {
    Some(folder()?.join(format!("port-{}.pem", loopback_port(address)?)))
}

fn folder() -> Option<PathBuf> {
    Some(std::env::home_dir().filter(|home| home.is_absolute())?.join(".local/state/ashlar"))
}
