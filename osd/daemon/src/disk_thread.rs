//! The thread for the disk's blocking calls that io_uring does not offer: discarding on a block device, and measuring the file system under
//! a sparse file. At most one job of each kind is in flight.

use crate::disk::Disk;
use crate::host_space::HostFileSystem;
use crate::shell::{DataPort, ToData};
use ashlar_osd_core::IoId;
use std::io;
use std::sync::{Arc, mpsc};

#[derive(Debug)]
pub(crate) enum Job {
    /// Answered by [`ToData::Discarded`].
    Discard { id: IoId, at: u64, len: u64 },
    /// Answered by [`ToData::HostBudget`].
    Measure { host: Arc<HostFileSystem>, committed: u64 },
}

/// The thread ends when the sender is dropped. It holds the disk until then, so no other process can write where it still discards.
pub(crate) fn start(disk: Disk, port: DataPort) -> io::Result<mpsc::Sender<Job>> {
    let (sender, jobs) = mpsc::channel();
    std::thread::Builder::new().name("disk".into()).spawn(move || {
        for job in jobs {
            port.send(match job {
                Job::Discard { id, at, len } => ToData::Discarded(id, disk.discard_blocks(at, len)),
                Job::Measure { host, committed } => ToData::HostBudget(host.budget(committed)),
            });
        }
    })?;
    Ok(sender)
}
