//! Makes backups: reads a snapshot of the volume, page by page. Of an incremental one it reads what has changed since an earlier backup, if the cluster
//! still has what that was read from. A new worker begins from the beginning and finds what is kept already, so it only reads again.

use super::{
    CopyError, find, must_be_held, release_source, report_failure, show_volume, take_back, verdict, wait_for_turn,
};
use crate::core::backup::{self, Backup, Release, Status};
use crate::core::task::Task;
use crate::core::volume::{self, InCluster};
use crate::core::{Draft, Snapshot, Volume};
use crate::service::ChangeError;
use crate::service::tasks::{Held, StepError};
use crate::service::work::snapshot::{is_available, take};
use ashlar_backup::manifest::{Format, Hash};
use ashlar_backup::{BaseCutoff, Plan, Settings, Upload, Uploaded, Writer};
use ashlar_client::Disk;
use ashlar_types::control::{ControlError, ControlRequest, SnapshotInfo};
use ashlar_types::lock::LockRule;
use ashlar_types::{DiskName, Name, SnapshotId};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How often is told how far it is.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// What a whole backup gets to know of itself.
struct Whole {
    root: Hash,
    /// Those with data.
    pieces: u64,
    base: SnapshotId,
}

pub(in crate::service::work) async fn create(
    held: &Held,
    id: &str,
    volume_was: volume::Status,
) -> Result<(), StepError> {
    wait_for_turn(held).await?;
    let Some(backup) = find(held, id).await? else { return held.end(|_| {}).await };
    let copied = match backup.status {
        Status::Creating => tokio::select! {
            copied = copy_out(held, &backup) => copied,
            () = held.until_overdue() => Err(CopyError::Overdue),
        },
        _ => Err(CopyError::Cancelled),
    };
    let copied = verdict((id, "a backup failed"), copied)?;
    if copied.is_ok() {
        let release = Release::Unneeded { whole: Some(id) };
        if let Err(fault) = held.service.release_snapshots(&backup.volume_id, release).await {
            tracing::warn!(
                volume = backup.volume_id,
                reason = fault.message,
                "cannot delete an unneeded backup snapshot; the next backup will retry"
            );
        }
    } else if let Some((volume, snapshot)) = source(held, &backup).await? {
        // Whoever goes on with the task has it by the same name.
        must_be_held(held).await?;
        take_back(held, DiskName { volume, snapshot: Some(snapshot) }, gateway(&backup)).await?;
    }
    settle(held, &backup, volume_was, &copied).await
}

/// To which the cluster gives the snapshot: whoever goes on with the work takes it from whoever was at it.
fn gateway(backup: &Backup) -> String {
    format!("backup-{}", backup.id)
}

/// The cluster's volume and its snapshot that is read: a user's, or one for this backup alone. `None`: it is gone.
async fn source(held: &Held, backup: &Backup) -> Result<Option<(Name, Name)>, StepError> {
    let names = held.read(|state| {
        let volume = state.get::<Volume>(&backup.volume_id)?.cluster_name.clone();
        let snapshot = match &backup.snapshot_id {
            Some(id) => state.get::<Snapshot>(id)?.cluster_name.clone(),
            None => backup::snapshot_name(&backup.id),
        };
        Some((volume, snapshot))
    });
    names.await
}

async fn copy_out(held: &Held, backup: &Backup) -> Result<Whole, CopyError> {
    let (disks, repository) = held.service.backups().ok_or(CopyError::NoRepository)?;
    let (volume, snapshot) = source(held, backup).await?.ok_or(CopyError::Gone)?;
    repository.admit(&show_volume(held, &volume).await?)?;
    let has_backups = held.read(|state| state.all::<Backup>().any(|other| other.root.is_some())).await?;
    repository.claim(held.service.cluster(), has_backups).await?;
    let rule = repository.lock_rule(None).await?;
    if backup.snapshot_id.is_none() {
        take(held, &volume, &snapshot).await?.map_err(CopyError::Snapshot)?;
    }
    if !is_available(held, &volume, &snapshot).await? {
        return Err(CopyError::Gone);
    }
    let settings = Settings::of_volume(&show_volume(held, &volume).await?);
    let name = DiskName { volume, snapshot: Some(snapshot) };
    let disk = disks.open(&name, &gateway(backup)).await?;
    let mut writer = repository.writer(&backup.volume_id, &backup.id).await?;
    let stored = async {
        let whole = upload(held, backup, &mut writer, &name, &disk, rule).await;
        disk.detach().await.map_err(StepError::again)?;
        commit(held, backup, &mut writer, whole?, settings).await
    };
    let stored = stored.await;
    writer.end(stored.is_err()).await;
    stored
}

async fn upload(
    held: &Held,
    backup: &Backup,
    writer: &mut Writer,
    name: &DiskName,
    disk: &Disk,
    rule: Option<LockRule>,
) -> Result<Whole, CopyError> {
    let progress = ashlar_backup::Task::default();
    writer.ready(&progress).await?;
    let question = ControlRequest::SnapshotList { volume: Some(name.volume.clone()) };
    let snapshots: Vec<SnapshotInfo> = held.service.cluster().call(question).await?;
    let own = snapshots.iter().find(|found| Some(&found.name) == name.snapshot.as_ref()).ok_or(CopyError::Gone)?;
    let mut bases = Vec::new();
    if backup.parent_id.is_some() {
        let cutoff = BaseCutoff::load(held.service.cluster()).await?;
        for (base, root) in held.read(|state| backup::earlier(state, backup)).await? {
            bases
                .extend(snapshots.iter().find(|found| found.id == base && cutoff.trusts(found)).zip(root.parse().ok()));
        }
    }
    let plan = Plan::since(writer, own, &bases).await?;
    let (mut upload, mut told_at) = (Upload::start(writer, disk, plan, &progress).await?, Instant::now());
    while let Some(pieces) = upload.step().await? {
        if told_at.elapsed() > TELL_EVERY {
            tell(held, &backup.id, pieces).await?;
            told_at = Instant::now();
        }
    }
    let uploaded = upload.finish().await?;
    writer.lock_backup(&uploaded, rule, &progress).await?;
    let Uploaded { root, pieces, .. } = uploaded;
    Ok(Whole { root, pieces, base: own.id })
}

async fn commit(
    held: &Held,
    backup: &Backup,
    writer: &mut Writer,
    whole: Whole,
    settings: Settings,
) -> Result<Whole, CopyError> {
    must_be_held(held).await?;
    let key = held.read(|state| backup.key(state).cloned()).await?;
    let (status, root) = (Status::Available, Some(whole.root.to_string()));
    let complete = Backup { status, root, format: Format::Sliced, object_count: whole.pieces, ..backup.clone() };
    writer.commit(whole.root, &backup::record::write(&complete, key.as_ref(), Some(settings))).await?;
    Ok(whole)
}

/// How far it is. Hears, too, whether somebody has deleted the backup meanwhile.
async fn tell(held: &Held, id: &str, object_count: u64) -> Result<(), CopyError> {
    let told = held.change(|draft| {
        let backup = draft.state().get::<Backup>(id);
        let backup = backup.filter(|backup| backup.status == Status::Creating);
        if let Some(backup) = backup {
            draft.put(&Backup { object_count, ..(**backup).clone() });
        }
        Ok(backup.is_some())
    });
    match told.await?.map_err(StepError::again)? {
        true => Ok(()),
        false => Err(CopyError::Cancelled),
    }
}

/// Ends the task, with what has become of the backup and of its own snapshot.
async fn settle(
    held: &Held,
    backup: &Backup,
    volume_was: volume::Status,
    copied: &Result<Whole, String>,
) -> Result<(), StepError> {
    let (mut there, message_id) = (InCluster::Yes, Uuid::new_v4());
    loop {
        let ended = held.change(|draft| {
            draft.delete::<Task>(&held.id);
            if !held.is_overdue(draft.state()) {
                release_source(draft, backup, volume_was);
            }
            if let Err(cause) = copied {
                report_failure(draft, &backup.id, Status::Creating, cause, message_id);
            }
            put_ended(draft, &backup.id, copied, there);
            Ok(())
        });
        match ended.await? {
            Ok(()) => return Ok(()),
            Err(ChangeError::Refused(ControlError::NotFound { .. })) if there == InCluster::Yes => {
                there = InCluster::No;
            }
            Err(error) => return Err(StepError::again(error)),
        }
    }
}

fn put_ended(draft: &mut Draft<'_>, id: &str, copied: &Result<Whole, String>, there: InCluster) {
    let state = draft.state();
    let Some(backup) = state.get::<Backup>(id) else { return };
    let mut ended = Backup { updated_at: Some(draft.now()), ..(**backup).clone() };
    match copied {
        Ok(whole) => {
            ended.root = Some(whole.root.to_string());
            ended.format = Format::Sliced;
            ended.object_count = whole.pieces;
            ended.base = Some(whole.base);
        }
        // One that was too late has said so.
        Err(reason) => ended.fail_reason = ended.fail_reason.or_else(|| Some(reason.clone())),
    }
    // Otherwise somebody has deleted it, and that follows.
    if backup.status == Status::Creating {
        ended.status = if copied.is_ok() { Status::Available } else { Status::Error };
    }
    let is_kept = ended.status == Status::Available && backup::keeps(state, backup);
    if backup.snapshot_id.is_none() && !is_kept {
        backup::release(draft, &ended, there);
    } else {
        draft.put(&ended);
    }
}
