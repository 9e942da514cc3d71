//! `ashlar backup create` and `restore`.

use super::list::{BackupJson, active_lock, encryption};
use super::repository::Opened;
use super::{failed, watched};
use crate::args::backup::{CreateArgs, RestoreArgs};
use crate::commands::security::key;
use crate::commands::snapshot;
use crate::commands::snapshot::lock::describe;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{self, Output};
use ashlar_backup::{BackupId, BackupInfo, Backups, CreateRequest, Created, RestoreRequest, Restored};
use ashlar_protect::backup::Reporter;
use ashlar_types::{Name, format_bytes};
use serde::Serialize;
use std::time::Instant;

pub async fn create(
    opened: &Opened,
    backups: &Backups,
    reporter: Reporter,
    args: CreateArgs,
) -> Result<Output, CliError> {
    let CreateArgs { disk, id, description, full, skip_unchanged, lock, .. } = args;
    let lock = lock.rule()?;
    if let Some(id) = id
        && let Some(other) = opened.catalog(&id.to_string()).await?.backups.pop()
    {
        let own = backups.list(&disk.volume).await.map_err(|error| failed(format!("back up {disk}"), error))?;
        if !own.contains(&other) {
            return Err(CliError::Precondition { what: format!("{id} is already the id of another volume's backup") });
        }
    }
    let plain = CreateRequest::new(id.unwrap_or_else(BackupId::random), disk.clone());
    let (request, started) = (CreateRequest { description, full, skip_unchanged, lock, ..plain }, Instant::now());
    let created = watched(format!("back up {disk}"), async |task| backups.create(&request, task).await).await?;
    let (id, seconds) = (created.backup().id, started.elapsed().as_secs_f64());
    let (result, mut text, read_bytes, stored_bytes) = match created {
        Created::New { read_bytes, stored_bytes, .. } => {
            let (read, stored) = (format_bytes(read_bytes), format_bytes(stored_bytes));
            let text = format!("backup {id} of {disk} created: {read} read, {stored} stored, in {seconds:.1} s");
            ("created", text, Some(read_bytes), stored_bytes)
        }
        Created::Existing(_) => ("exists", format!("backup {id} already exists"), None, 0),
        Created::Unchanged(_) => ("unchanged", format!("{disk} has not changed since backup {id}"), None, 0),
    };
    if let Some(lock) = active_lock(created.backup()) {
        text.push_str(&format!("; it is locked {}", describe(lock)));
        super::lock::note_if_directory(opened);
    }
    warn_if_encrypted(created.backup());
    reporter.saved(created.backup()).await;
    Ok(Output::new(
        text,
        CreatedJson { backup: BackupJson::of(created.backup()), result, read_bytes, stored_bytes, seconds },
    ))
}

pub async fn restore(
    control: &Control,
    backups: &Backups,
    backup: &BackupInfo,
    args: RestoreArgs,
) -> Result<Output, CliError> {
    let name = args.name.or_else(|| backup.volume.parse().ok());
    let name = name.ok_or_else(|| CliError::Usage { what: "give a name for the restored volume".to_owned() })?;
    let encrypt = args.encrypt || (backup.volume_encrypted && !args.no_encrypt);
    let request = RestoreRequest { name, pool: args.pool, overwrite: args.overwrite, encrypt };
    if args.instant.instant {
        warn_if_encrypted(backup);
        return super::instant::restore(control, backups, backup, &request, args.instant).await;
    }
    let started = Instant::now();
    let restored =
        watched(format!("restore {}", request.name), async |task| backups.restore(backup, &request, task).await);
    let Restored { volume, written_bytes, undo } = restored.await?;
    key::tell_if_encrypted(control, &volume).await;
    let (name, seconds) = (volume.name, started.elapsed().as_secs_f64());
    match volume.owner {
        Some(owner) => output::note(&format!("notice: volume {name} belongs to {owner}; it now has the backup's data")),
        None => warn_if_encrypted(backup),
    }
    let text = format!(
        "volume {name} restored as of {}: {} in pool {}, {} written, in {seconds:.1} s{}",
        utc(backup.data_at),
        format_bytes(volume.size),
        volume.pool_name,
        format_bytes(written_bytes),
        snapshot::way_back(undo.as_ref())
    );
    let undo = undo.map(|undo| snapshot::disk_name(&undo).to_string());
    Ok(Output::new(
        text,
        RestoredJson {
            backup: backup.id,
            name,
            pool: volume.pool_name,
            size: volume.size,
            written_bytes,
            seconds,
            undo,
        },
    ))
}

fn warn_if_encrypted(backup: &BackupInfo) {
    if let Some(needs) = encryption(backup) {
        output::note(&format!("warning: the backup's data is encrypted, and {needs}"));
    }
}

#[derive(Serialize)]
struct CreatedJson<'a> {
    #[serde(flatten)]
    backup: BackupJson<'a>,
    result: &'static str,
    read_bytes: Option<u64>,
    stored_bytes: u64,
    seconds: f64,
}

#[derive(Serialize)]
struct RestoredJson {
    backup: BackupId,
    name: Name,
    pool: Name,
    size: u64,
    written_bytes: u64,
    seconds: f64,
    /// The snapshot that has the former contents.
    undo: Option<String>,
}
