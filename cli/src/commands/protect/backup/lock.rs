//! `ashlar backup lock`, `unlock` and `policy`, which need no cluster.

use super::list::BackupJson;
use super::repository::{Opened, Unused};
use super::watched;
use crate::args::backup::LockArgs;
use crate::args::confirm_lock;
use crate::commands::snapshot::lock::describe;
use crate::error::CliError;
use crate::output::{self, Output};
use ashlar_backup::Backups;
use ashlar_protect::backup::Reporter;
use ashlar_trust::unix_now;
use ashlar_types::format_duration;
use ashlar_types::lock::{Lock, LockRule};
use serde::Serialize;

pub async fn lock(opened: &Opened, reporter: Reporter, args: LockArgs) -> Result<Output, CliError> {
    let lock = Lock { mode: args.mode.into(), until: unix_now() + args.seconds };
    confirm_lock(lock.mode, args.accept_irreversible)?;
    let backup = opened.backup(&args.id).await?;
    if let Some(name) = &backup.pinned_for {
        let what = format!("backup {} is kept only for the instant restore of {name}; lock the original", backup.id);
        return Err(CliError::Precondition { what });
    }
    let action = format!("lock backup {}", backup.id);
    let locked = watched(action, async |task| opened.repository.lock_backup(&backup, lock, task).await).await?;
    reporter.lock_changed(&locked).await;
    note_if_directory(opened);
    Ok(Output::new(format!("backup {} is locked {}", locked.id, describe(lock)), BackupJson::of(&locked)))
}

pub async fn unlock(opened: &Opened, reporter: Reporter, id: &str) -> Result<Output, CliError> {
    let backup = opened.backup(id).await?;
    let action = format!("unlock backup {}", backup.id);
    let unlocked = watched(action, async |task| opened.repository.unlock_backup(&backup, task).await).await?;
    reporter.lock_changed(&unlocked).await;
    Ok(Output::new(format!("backup {} is unlocked", unlocked.id), BackupJson::of(&unlocked)))
}

pub async fn policy(
    opened: &Opened,
    cluster: Option<Backups>,
    rule: Option<LockRule>,
    removes: bool,
) -> Result<Output, CliError> {
    if rule.is_some() || removes {
        // A policy in the mount point of an absent share would lock nothing.
        opened.confirm(cluster.as_ref(), Unused::Refuse).await?;
        opened.repository.set_lock_policy(rule).await.map_err(|error| opened.failed(error))?;
    } else {
        opened.confirm(cluster.as_ref(), Unused::Accept).await?;
    }
    let lock = opened.repository.lock_policy().await.map_err(|error| opened.failed(error))?;
    let Some(LockRule { mode, seconds }) = lock else {
        return Ok(Output::new("the repository has no lock policy", PolicyJson { lock }));
    };
    note_if_directory(opened);
    Ok(Output::new(
        format!("every new backup is locked for {} ({mode})", format_duration(seconds)),
        PolicyJson { lock },
    ))
}

pub fn note_if_directory(opened: &Opened) {
    if opened.repository.directory().is_some() {
        output::note(
            "notice: in a directory, a lock binds only Ashlar's commands; anyone who can write there can delete the files",
        );
    }
}

#[derive(Serialize)]
struct PolicyJson {
    lock: Option<LockRule>,
}
