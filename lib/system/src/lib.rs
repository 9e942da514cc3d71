//! What the daemons and the command line need from the operating system of their host.

pub mod account;
pub mod atomic_file;
pub mod private_file;
pub mod random;
pub mod route;
pub mod secret;

use std::io;
use std::path::PathBuf;

/// The configuration directory of the packaged daemons.
pub const FOLDER_DEFAULT: &str = "/etc/ashlar";
/// Their state directory.
pub const DATA_DEFAULT: &str = "/var/lib/ashlar";

#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    #[error("cannot {action} {}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot get random bytes")]
    Random { source: io::Error },
}
