//! The files in which a gateway remembers its guests. They need no flush, because a crash of the host ends the guests.

use super::process::Process;
use crate::config::GatewayConfig;
use ashlar_system::atomic_file::{self, Flush, Options};
use ashlar_types::DiskName;
use ashlar_types::tenure::Tenure;
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A guest that was given a disk, and has not closed it. Other versions read this, so a new field needs a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// What it asks for when it reconnects: an export name, a vhost-user socket, or a target with a secret's hash.
    pub asked: String,
    pub disk: DiskName,
    pub tenure: Tenure,
    /// It is one of these.
    pub processes: Vec<Process>,
}

#[derive(Serialize, Deserialize)]
struct Contents {
    /// The kernel's boot id, without which process ids mean nothing.
    boot: String,
    records: Vec<Record>,
}

pub struct Store {
    boot: String,
    own: PathBuf,
    /// A copy for the gateway of another local cluster that gets this address next.
    of_address: Option<PathBuf>,
}

impl Store {
    pub fn of_gateway(config: &GatewayConfig) -> Store {
        let (user, address) = (rustix::process::geteuid().as_raw(), config.nbd_listen);
        // Network namespaces have the same addresses, and may share /dev/shm.
        let network = std::fs::metadata("/proc/self/ns/net").map_or(0, |namespace| namespace.ino());
        let name = format!("/dev/shm/ashlar-{user}-{network}-{address}.guests");
        let of_address = (address.port() != 0).then(|| name.into());
        Store::new(config.nbd_socket.with_added_extension("guests"), of_address)
    }

    pub fn new(own: PathBuf, of_address: Option<PathBuf>) -> Store {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        Store { boot, own, of_address }
    }

    pub fn load(&self) -> Vec<Record> {
        let mut records = Vec::new();
        for path in std::iter::once(&self.own).chain(&self.of_address) {
            match read(path) {
                Ok(contents) if contents.boot == self.boot => {
                    let new: Vec<_> = contents.records.into_iter().filter(|it| !records.contains(it)).collect();
                    records.extend(new);
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(file = %path.display(), %error, "cannot read the list of this gateway's guests");
                }
                _ => {}
            }
        }
        records
    }

    /// Fails if neither file can be written.
    pub fn save(&self, records: Vec<Record>) -> io::Result<()> {
        let contents = Contents { boot: self.boot.clone(), records };
        let bytes = (!contents.records.is_empty()).then(|| serde_json::to_vec(&contents)).transpose()?;
        let is_copied = self.of_address.as_ref().is_some_and(|path| replace(path, bytes.as_deref()).is_ok());
        replace(&self.own, bytes.as_deref()).or_else(|error| if is_copied { Ok(()) } else { Err(error) })
    }
}

/// Every user can create files in /dev/shm, so only a regular file of our own counts.
fn read(path: &Path) -> io::Result<Contents> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other("it is not a file of the gateway's user"));
    }
    Ok(serde_json::from_reader(BufReader::new(file))?)
}

/// Removes the file if there are no `bytes`.
fn replace(path: &Path, bytes: Option<&[u8]>) -> io::Result<()> {
    match bytes {
        Some(bytes) => atomic_file::replace(path, bytes, Options { flush: Flush::Nothing, ..Options::PRIVATE }),
        None => match std::fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        },
    }
}
