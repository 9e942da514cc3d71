//! What a volume is made from: nothing, a snapshot, or another volume as it is at this moment.

use super::{Status, Volume, visible};
use crate::core::task::{Task, Work};
use crate::core::{Caller, Fault, Snapshot, State, snapshot};
use ashlar_types::{DiskName, Name};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// By id, both.
    Snapshot(String),
    Volume(String),
}

/// It, as it is in the state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin<'a> {
    /// The very source, or that of the snapshot.
    pub volume: &'a Volume,
    pub snapshot: Option<&'a Snapshot>,
}

impl<'a> Origin<'a> {
    pub fn find(state: &'a State, caller: &Caller, source: &Source) -> Result<Origin<'a>, Fault> {
        match source {
            Source::Snapshot(id) => {
                let snapshot = state.visible::<Snapshot>(caller, id)?;
                if !matches!(snapshot.status, snapshot::Status::Available | snapshot::Status::BackingUp) {
                    return Err(Fault::bad_request(format!(
                        "Invalid snapshot: Originating snapshot status must be one of 'available' values. It is {}.",
                        snapshot.status.word()
                    )));
                }
                let volume = state.find::<Volume>(&snapshot.volume_id)?;
                Ok(Origin { volume, snapshot: Some(snapshot) })
            }
            Source::Volume(id) => {
                let volume = visible(state, caller, id)?;
                volume.must_be(&[Status::Available, Status::InUse], "to be copied")?;
                if !volume.is_placed() {
                    return Err(Fault::bad_request(format!("Invalid volume: Volume {id} has no data.")));
                }
                Ok(Origin { volume, snapshot: None })
            }
        }
    }

    /// GiB.
    pub fn size(&self) -> u64 {
        self.snapshot.map_or(self.volume.size, |snapshot| snapshot.size)
    }

    pub fn volume_type(&self) -> Option<&'a str> {
        let of_volume = self.volume.volume_type_id.as_deref();
        self.snapshot.map_or(of_volume, |snapshot| snapshot.volume_type_id.as_deref())
    }

    /// What the new volume is to be, in GiB.
    pub fn size_of_new(&self, asked: Option<u64>) -> Result<u64, Fault> {
        let (size, what) = (self.size(), if self.snapshot.is_some() { "snapshot" } else { "original volume" });
        match asked {
            Some(asked) if asked < size => Err(Fault::bad_request(format!(
                "Invalid input received: Volume size '{asked}'GB cannot be smaller than the {what} size {size}GB. They must be >= {what} size."
            ))),
            _ => Ok(asked.unwrap_or(size)),
        }
    }
}

impl Snapshot {
    pub fn disk_name(&self, volume: &Volume) -> DiskName {
        DiskName { volume: volume.cluster_name.clone(), snapshot: Some(self.cluster_name.clone()) }
    }
}

/// Of the snapshot by which a volume is copied, to another or into an image. Nobody but the task that copies knows it, and it goes when that ends.
pub fn name_of_copy(task: &str) -> Name {
    Name::new(&format!("copy-{task}")).expect("a UUID is letters, digits and '-'")
}

/// Whether something is copied from it, or to it. It can't go before that ends.
pub fn is_copied(state: &State, id: &str) -> bool {
    let is_read = state.all::<Task>().any(|task| match &task.work {
        Work::VolumeCopy { source, .. } => source == id,
        Work::ImageUpload { volume, .. } => volume == id,
        _ => false,
    });
    is_read || is_written(state, id)
}

/// Whether a task of the API writes to it.
pub(super) fn is_written(state: &State, id: &str) -> bool {
    state.all::<Task>().any(|task| match &task.work {
        Work::ImageDownload { volume, .. } | Work::ImageClone { volume, .. } | Work::BackupRestore { volume, .. } => {
            volume == id
        }
        _ => false,
    })
}
