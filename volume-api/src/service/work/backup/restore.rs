//! Writes backups to volumes, each piece after its hash was found right. A new worker writes all of it again.

use super::{
    CopyError, REQUEST_BYTES, TURN_POLL, find, must_be_held, read, release_restored, take_back, verdict, wait_for_turn,
};
use crate::core::backup::manifest::{Hash, Manifest, ManifestError, PAGE_HASHES, PIECE_BYTES, piece_len};
use crate::core::backup::{self, Backup};
use crate::core::{Draft, State, Volume, volume};
use crate::service::repository::{Repository, Shelf};
use crate::service::tasks::{Held, StepError};
use ashlar_client::Disk;
use ashlar_types::{BlockError, Name};
use tokio::task::JoinSet;

pub(in crate::service::work) async fn restore(
    held: &Held,
    id: &str,
    volume_id: &str,
    is_new: bool,
) -> Result<(), StepError> {
    wait_for_turn(held).await?;
    let backup = find(held, id).await?;
    let name = read(held, |state| state.get::<Volume>(volume_id).map(|volume| volume.cluster_name.clone())).await?;
    let gateway = format!("restore-{}", held.id);
    let copied = match (&backup, &name) {
        (Some(backup), Some(name)) => tokio::select! {
            copied = copy_in(held, backup, name, &gateway) => copied,
            () = until_deleted(held, volume_id) => Err(CopyError::Gone),
            () = held.until_overdue() => Err(CopyError::Overdue),
        },
        _ => Err(CopyError::Gone),
    };
    let copied = verdict((id, "cannot restore a backup"), copied)?;
    if copied.is_err()
        && let Some(name) = name
    {
        // Whoever goes on with the task has it by the same name.
        must_be_held(held).await?;
        take_back(held, name.into(), gateway).await?;
    }
    held.end(|draft| {
        leave(draft, id, volume_id, copied.is_ok(), is_new, &held.id);
        if !held.is_overdue(draft.state()) {
            release_restored(draft, id);
        }
        Ok(())
    })
    .await
}

/// The volume has the key and the description of what it holds. `new`: the id of another one, if it needs that. Its status may be what somebody else has said meanwhile.
fn leave(draft: &mut Draft<'_>, backup_id: &str, volume_id: &str, is_written: bool, is_new: bool, new: &str) {
    let state = draft.state();
    let Some(volume) = state.get::<Volume>(volume_id) else { return };
    let mut volume = Volume { updated_at: Some(draft.now()), ..(**volume).clone() };
    let mut status = if is_written { volume::Status::Available } else { volume::Status::ErrorRestoring };
    if let Some(backup) = state.get::<Backup>(backup_id).filter(|_| is_written) {
        volume = backup::described(backup, &volume, is_new);
        match backup::key_after_restore(draft, backup, &volume, new) {
            Ok(key) => volume.encryption_key_id = key,
            Err(fault) => {
                tracing::error!(
                    volume = volume_id,
                    reason = fault.message,
                    "cannot give a restored volume the encryption key of its backup"
                );
                status = volume::Status::ErrorRestoring;
            }
        }
    }
    if volume.status == volume::Status::RestoringBackup {
        volume.status = status;
    }
    draft.put(&volume);
}

/// The deletion of the volume waits for the end of this task.
async fn until_deleted(held: &Held, volume_id: &str) {
    let is_deleted =
        |state: &State| state.get::<Volume>(volume_id).is_none_or(|volume| volume.status == volume::Status::Deleting);
    while !held.service.look(is_deleted) {
        tokio::time::sleep(TURN_POLL).await;
    }
}

async fn copy_in(held: &Held, backup: &Backup, name: &Name, gateway: &str) -> Result<(), CopyError> {
    let (disks, repository) = held.service.backups().ok_or(CopyError::NoRepository)?;
    let root = backup.root.as_deref().ok_or(CopyError::Gone)?.parse()?;
    let manifest = repository.manifest(&backup.volume_id, root).await?;
    held.check_names().await?;
    let disk = disks.open(&name.clone().into(), gateway).await?;
    let written = match held.check_names().await {
        Ok(()) => write_all(repository, &backup.volume_id, &manifest, &disk).await,
        Err(error) => Err(error.into()),
    };
    let detached = disk.detach().await;
    written?;
    detached.map_err(|error| StepError::Again(error.to_string()).into())
}

async fn write_all(
    repository: &Repository,
    volume_id: &str,
    manifest: &Manifest,
    disk: &Disk,
) -> Result<(), CopyError> {
    for at in 0..manifest.pages.len() {
        let mut number = at * PAGE_HASHES;
        let mut writes = JoinSet::new();
        // Neighbouring zeroes are one piece here.
        for run in repository.page(volume_id, manifest, at).await?.chunk_by(|a, b| [*a, *b] == [Hash::ZEROES; 2]) {
            let pieces = number..number + run.len();
            let piece = Piece {
                repository: repository.clone(),
                volume_id: volume_id.to_owned(),
                page: at,
                hash: run[0],
                disk: disk.clone(),
                offset: (number * PIECE_BYTES) as u64,
                len: pieces.clone().map(|number| piece_len(manifest.size, number as u64)).sum(),
            };
            writes.spawn(piece.write());
            number = pieces.end;
        }
        while let Some(written) = writes.join_next().await {
            written.map_err(|_| BlockError::ShuttingDown)??;
        }
    }
    // A larger volume had something else behind it.
    if disk.size() > manifest.size {
        disk.zero(manifest.size, disk.size() - manifest.size).await?;
    }
    Ok(disk.flush().await?)
}

/// A piece of the disk on its way.
struct Piece {
    repository: Repository,
    volume_id: String,
    page: usize,
    hash: Hash,
    disk: Disk,
    /// Bytes, as the next.
    offset: u64,
    len: usize,
}

impl Piece {
    async fn write(self) -> Result<(), CopyError> {
        if self.hash == Hash::ZEROES {
            return Ok(self.disk.zero(self.offset, self.len as u64).await?);
        }
        let _room = self.repository.room().await;
        let content = self.repository.get(&self.volume_id, Shelf::Page(self.page), self.hash).await?;
        if content.len() != self.len {
            return Err(ManifestError::Page(self.hash).into());
        }
        for begin in (0..self.len).step_by(REQUEST_BYTES) {
            let end = self.len.min(begin + REQUEST_BYTES);
            self.disk.write(self.offset + begin as u64, content.slice(begin..end)).await?;
        }
        Ok(())
    }
}
