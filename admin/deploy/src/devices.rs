//! This host's ublk devices (docs/internals/gateway.md#ublk). Commands ask the [`manager`], which runs as root for as long
//! as there are devices, so that the gateway needs no privileges.

mod client;
mod csi;
mod device;
pub mod manager;
mod protocol;
mod record;

pub use client::{Support, check_support, is_manager_running, map, open_unused, unmap};
pub use csi::CsiDevices;
pub use record::{Mapping, Record, records};

use crate::error::DeployError;
use std::io;
use std::path::{Path, PathBuf};

/// It is empty after a reboot, as the kernel's list of devices is.
const DIRECTORY: &str = "/run/ashlar-devices";

fn socket_path() -> PathBuf {
    Path::new(DIRECTORY).join("manager.sock")
}

fn pid_path() -> PathBuf {
    Path::new(DIRECTORY).join("manager.pid")
}

fn file_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DeployError {
    move |source| DeployError::File { action, path: path.to_owned(), source }
}

/// Creates a directory that every user can list, whatever the umask.
fn create_public_directory(path: &Path) -> Result<(), DeployError> {
    let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    let created = std::fs::create_dir_all(path).and_then(|()| std::fs::set_permissions(path, permissions));
    created.map_err(file_error("create", path))
}

fn remove_if_present(path: &Path) -> Result<(), DeployError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error("remove", path)(error)),
        _ => Ok(()),
    }
}
