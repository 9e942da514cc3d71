//! Why the API daemon cannot start, or one of its files cannot be used.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error("cannot {action} {}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{}: {reason}", path.display())]
    Config { path: PathBuf, reason: String },
    #[error("cannot use {place} as a backup repository")]
    Repository { place: String, source: Box<dyn Error + Send + Sync> },
    #[error(
        "openrc: is required at the first start, because the first administrator's password is written to that file"
    )]
    NoOpenrc,
    #[error(
        "cannot listen for mirror peers on {address}: {error}; free the port, or change `mirror.listen` (`ashlar up \
         --mirror-listen`)"
    )]
    MirrorListen { address: SocketAddr, error: io::Error },
    #[error("{what}")]
    Start { what: &'static str, source: Box<dyn Error + Send + Sync> },
    #[error(transparent)]
    Control(#[from] ashlar_wire_control::ControlClientError),
    #[error(transparent)]
    Trust(#[from] ashlar_trust::TrustError),
    #[error(transparent)]
    Link(#[from] ashlar_mirror_link::LinkError),
    #[error(transparent)]
    Host(#[from] ashlar_system::SystemError),
}

impl DaemonError {
    /// Returns the error and its sources in one line.
    pub fn one_line(&self) -> String {
        ashlar_types::error_text::one_line(self)
    }
}
