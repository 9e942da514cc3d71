//! Disks of the cluster that a task copies from or to.

use ashlar_client::{AttachError, Disk};
use ashlar_types::control::AttachMode;
use ashlar_types::{BootId, DiskName};
use ashlar_wire_control::ControlClient;
use std::future::Future;
use std::pin::Pin;
use uuid::Uuid;

pub type DiskFuture<'a> = Pin<Box<dyn Future<Output = Result<Disk, AttachError>> + Send + 'a>>;

pub trait Disks: Send + Sync + 'static {
    /// `worker`: names the work, not the process: whoever goes on with it takes the disk from whoever was at it.
    fn open<'a>(&'a self, name: &'a DiskName, worker: &'a str) -> DiskFuture<'a>;
}

impl Disks for ControlClient {
    fn open<'a>(&'a self, name: &'a DiskName, worker: &'a str) -> DiskFuture<'a> {
        let (mode, read_only) = match name.snapshot {
            Some(_) => (AttachMode::Shared, true),
            None => (AttachMode::Exclusive, false),
        };
        let boot = BootId((Uuid::new_v4().as_u64_pair().1).max(1));
        Box::pin(async move {
            let disk = Disk::attach(self, name, worker.to_owned(), boot, mode, read_only).await?;
            // A task opens a volume for writing only to fill it with a backup or an image.
            if !read_only {
                Disk::begin_overwrite(self, &name.volume, worker).await?;
            }
            Ok(disk)
        })
    }
}
