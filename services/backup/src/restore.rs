//! Writes a backup into a volume. The command line, the dashboard and the volume API all restore through this, so they
//! take the same steps in the same order.

use crate::download::has_more_data_than;
use crate::manifest::Manifest;
use crate::{BackupError, BackupInfo, Checked, Phase, Repository, Settings, Target, Task, TransferError, download};
use ashlar_client::{Allowance, Disk};
use ashlar_types::control::{ControlRequest, DiskMode, SnapshotInfo, VolumeInfo};

/// How a caller reaches the volume. Each has its own way to keep a replaced attempt from doing harm.
pub trait Destination {
    type Error: From<BackupError>;

    /// Describes the volume, after the checks that only this caller needs.
    fn volume(&self) -> impl Future<Output = Result<VolumeInfo, Self::Error>>;

    /// Gives the volume one of the backup's settings.
    fn configure(&self, request: ControlRequest) -> impl Future<Output = Result<(), Self::Error>>;

    /// Takes an undo snapshot of the contents that the restore replaces, if the cluster keeps one.
    fn keep(&self, volume: &VolumeInfo) -> impl Future<Output = Result<Option<SnapshotInfo>, Self::Error>>;

    /// Attaches the volume, and marks it as being overwritten.
    fn open(&self, volume: &VolumeInfo) -> impl Future<Output = Result<Target, Self::Error>>;

    /// Follows every successful `open`, unless the restore's future is dropped.
    fn close(&self, volume: &VolumeInfo, disk: Disk, written: Written)
    -> impl Future<Output = Result<(), Self::Error>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    Nothing,
    Part,
    All,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    pub volume: VolumeInfo,
    pub written_bytes: u64,
    /// The snapshot that has the former contents.
    pub undo: Option<SnapshotInfo>,
}

#[derive(Debug)]
pub struct Restore<'a> {
    pub repository: &'a Repository,
    pub directory: &'a str,
    pub manifest: &'a Manifest,
    /// Without an intact record, only the data is restored, and it is not verified first.
    pub record: Option<&'a BackupInfo>,
    /// The volume was created for this restore, so it has nothing to lose.
    pub is_new: bool,
    pub task: &'a Task,
}

impl Restore<'_> {
    pub async fn run<D: Destination>(&self, to: &D) -> Result<Restored, D::Error> {
        let (mut volume, mut undo) = (to.volume().await?, None);
        if !self.is_new {
            self.check(&volume)?;
            self.task.unless_cancelled(self.verify()).await?;
            // Verifying can take hours.
            let before = std::mem::replace(&mut volume, to.volume().await?);
            if !volume.is_same_volume(&before) {
                return Err(BackupError::Refused(format!("another volume has taken the name {}", volume.name)).into());
            }
            self.check(&volume)?;
            undo = to.keep(&volume).await?;
        }
        let settings = self.record.map(Settings::of_backup);
        for request in settings.as_ref().map(|settings| settings.before_copy(&volume)).unwrap_or_default() {
            to.configure(request).await?;
        }
        let (target, mut written) = (to.open(&volume).await?, Written::Nothing);
        let result: Result<u64, D::Error> = async {
            self.task.unless_cancelled(self.check_room(&target.disk)).await?;
            written = Written::Part;
            let bytes = self.task.unless_cancelled(self.copy(&target)).await?;
            if let Some(request) = settings.and_then(|settings| settings.after_copy(&volume)) {
                to.configure(request).await?;
            }
            written = Written::All;
            Ok(bytes)
        }
        .await;
        let closed = to.close(&volume, target.disk, written).await;
        let written_bytes = result?;
        closed.map(|()| Restored { volume, written_bytes, undo })
    }

    fn check(&self, volume: &VolumeInfo) -> Result<(), BackupError> {
        let why = if volume.size < self.manifest.size {
            format!("is smaller than the backup; extend it to {} bytes first", self.manifest.size)
        } else if volume.disk_mode == DiskMode::IndependentNonpersistent {
            "is non-persistent and would discard the data; change its disk mode first".to_owned()
        } else {
            return Ok(());
        };
        Err(BackupError::Refused(format!("volume {} {why}", volume.name)))
    }

    /// Reads the whole backup, so that a damaged one does not destroy the volume's current contents.
    async fn verify(&self) -> Result<(), BackupError> {
        let Some(record) = self.record else { return Ok(()) };
        self.task.begin(Phase::Verifying, self.data_bytes());
        let mut damage = None;
        let report = |checked| match checked {
            Checked::Right(bytes) => self.task.advance(bytes),
            Checked::Wrong(wrong) => damage = Some(wrong.reason),
        };
        self.repository.verify(self.directory, std::slice::from_ref(record), report).await;
        damage.map_or(Ok(()), |reason| Err(reason.into()))
    }

    /// Reads the backup only if its pieces do not fit, because much of them may be zeroes.
    async fn check_room(&self, disk: &Disk) -> Result<(), TransferError> {
        let Some(shortage) = disk.shortage(self.data_bytes()).await else { return Ok(()) };
        let limit = shortage.room.max(Allowance::UNCHECKED_BYTES);
        match has_more_data_than(self.repository, self.directory, self.manifest, limit).await? {
            true => Err(shortage.into()),
            false => Ok(()),
        }
    }

    async fn copy(&self, target: &Target) -> Result<u64, TransferError> {
        self.task.begin(Phase::Copying, self.data_bytes());
        tokio::select! {
            written = download(self.repository, self.directory, self.manifest, target, self.task) => written,
            never = target.disk.watch_pauses(|is_paused| self.task.set_paused(is_paused)) => match never {},
        }
    }

    fn data_bytes(&self) -> u64 {
        self.record.map_or(self.manifest.size, BackupInfo::data_bytes)
    }
}
