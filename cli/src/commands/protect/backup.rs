//! `ashlar backup`: runs its subcommands, with progress and an orderly end after a signal.

mod copy;
mod delete;
mod init;
mod instant;
mod list;
mod lock;
mod passphrase;
mod repository;
mod serve;
mod verify;

pub use repository::{Opened, Unused};

use crate::args::backup::{BackupArgs, BackupCommand, InstantArgs, PassphraseCommand, RestoreArgs};
use crate::commands::time;
use crate::control::Control;
use crate::daemon::asked_to_end;
use crate::error::CliError;
use crate::output::Output;
use crate::transfer::Progress;
use ashlar_backup::{BackupError, Backups, Phase, Task};
use ashlar_deploy::place::Place;
use ashlar_protect::backup::Reporter;
use ashlar_system::account::Account;
use ashlar_trust::Role;
use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_gid, set_thread_uid};
use std::os::unix::fs::MetadataExt;
use std::pin::pin;
use tokio::runtime::{Builder, Runtime};

pub fn run(place: Option<Place>, args: BackupArgs, as_json: bool) -> Result<Output, CliError> {
    let opened = Opened::new(place.clone(), &args.location)?;
    let opened = match args.as_of {
        Some(time) => as_of(opened, time, &args.command)?,
        None => opened,
    };
    let allow_plain = matches!(&args.command, BackupCommand::Create(args) if args.allow_plain);
    let connect = || {
        let place = Place::or_default(place.clone())?;
        let control = Control::new(place.mds_addresses()?, place.credentials(Role::Admin)?.as_deref())?;
        let backups = Backups::new(control.client().clone(), opened.repository.clone().allowing_plain(allow_plain));
        Ok::<_, CliError>((control, backups))
    };
    let cluster = || connect().map(|(_, backups)| backups);
    // Only the backups in the API's own repository count as a volume's protection.
    let reporter = || {
        let cluster = connect().ok().filter(|_| opened.is_configured);
        Reporter {
            cluster: cluster.map(|(control, backups)| (control.client().clone(), backups)),
            warn: crate::output::note,
        }
    };
    let writes = matches!(
        args.command,
        BackupCommand::Init { .. }
            | BackupCommand::Create(_)
            | BackupCommand::Delete { .. }
            | BackupCommand::Lock(_)
            | BackupCommand::Unlock { .. }
            | BackupCommand::Policy { .. }
            | BackupCommand::Prune
            | BackupCommand::Restore(RestoreArgs { instant: InstantArgs { instant: true, .. }, .. })
            | BackupCommand::Passphrase(PassphraseCommand::Change { .. })
    );
    let runtime = runtime(writes.then_some(&opened))?;
    let output = runtime.block_on(async {
        opened.repository.require_history().await.map_err(|error| opened.failed(error))?;
        if !matches!(args.command, BackupCommand::Init { .. } | BackupCommand::Passphrase(_)) {
            // Otherwise a wrong passphrase would be reported for each backup.
            opened.repository.unlock().await.map_err(|error| opened.failed(error))?;
        }
        match args.command {
            BackupCommand::Init { encrypt } => init::init(&opened, &cluster()?, encrypt).await,
            BackupCommand::Passphrase(PassphraseCommand::Check) => passphrase::check(&opened).await,
            BackupCommand::Passphrase(PassphraseCommand::Change { new_passphrase_file }) => {
                passphrase::change(&opened, &new_passphrase_file).await
            }
            BackupCommand::Create(args) => copy::create(&opened, &cluster()?, reporter(), args).await,
            BackupCommand::List { volume } => list::list(&opened, cluster().ok(), volume.as_deref()).await,
            BackupCommand::Show { id } => list::show(&opened, &id).await,
            BackupCommand::Restore(args) => {
                let (control, backups) = connect()?;
                copy::restore(&control, &backups, &opened.backup(&args.id).await?, args).await
            }
            BackupCommand::Delete { id, cluster_is_gone } => {
                delete::delete(&opened, cluster(), reporter(), &id, cluster_is_gone).await
            }
            BackupCommand::Serve(args) => serve::serve(&opened, args, as_json).await,
            BackupCommand::Lock(args) => lock::lock(&opened, reporter(), args).await,
            BackupCommand::Unlock { id } => lock::unlock(&opened, reporter(), &id).await,
            BackupCommand::Policy { lock, no_lock } => {
                lock::policy(&opened, cluster().ok(), lock.rule()?, no_lock).await
            }
            BackupCommand::Prune => delete::prune(&opened, cluster()).await,
            BackupCommand::Verify { backup } => {
                verify::verify(&opened, cluster().ok(), reporter(), backup.as_deref()).await
            }
        }
    });
    // A thread may be stuck on a dead NFS mount.
    runtime.shutdown_background();
    output
}

fn as_of(opened: Opened, time: u64, command: &BackupCommand) -> Result<Opened, CliError> {
    use BackupCommand::{List, Restore, Serve, Show, Verify};
    if !matches!(command, List { .. } | Show { .. } | Verify { .. } | Restore(_) | Serve(_)) {
        return Err(CliError::Usage {
            what: "--as-of applies only to list, show, verify, restore and serve".to_owned(),
        });
    }
    let name = format!("{} as of {}", opened.name, time::utc(time));
    // What the bucket held earlier says nothing about a volume's protection now.
    Ok(Opened { name, repository: opened.repository.as_of(time), is_configured: false, ..opened })
}

/// The API could not add to or delete from directories that root has created. So the runtime's blocking threads, which
/// do all file I/O of a repository, run as the owner of the repository that is written.
/// In a directory of root's that everybody may write to, they run as the API's user.
fn runtime(written: Option<&Opened>) -> Result<Runtime, CliError> {
    let mut builder = Builder::new_current_thread();
    let owner = written.and_then(|opened| {
        let directory = opened.repository.directory()?;
        let is_public = directory.metadata().is_ok_and(|found| found.mode() & 0o002 != 0);
        Account::inherited_from(directory).or(opened.api_user.filter(|_| is_public))
    });
    if let Some(Account { uid, gid }) = owner {
        let (user, group) = (Uid::from_raw(uid), Gid::from_raw(gid));
        builder.on_thread_start(move || {
            // Root in a container may lack the capability. The backup is still valid then.
            let _ = set_thread_gid(group).and_then(|()| set_thread_uid(user));
        });
    }
    builder.enable_all().build().map_err(|source| CliError::System { what: "cannot start the async runtime", source })
}

fn failed(action: String, source: BackupError) -> CliError {
    CliError::Backup { action, source: Box::new(source) }
}

/// Shows the progress of `work`, and cancels it at the first signal. `action` completes "cannot ...".
async fn watched<T>(action: String, work: impl AsyncFnOnce(&Task) -> Result<T, BackupError>) -> Result<T, CliError> {
    let task = Task::default();
    let (mut work, mut signal, mut updates) = (Box::pin(work(&task)), pin!(asked_to_end()), task.progress());
    let (mut bar, mut phase, mut is_paused) = (Progress::new(action.clone(), 0), Phase::Preparing, false);
    loop {
        tokio::select! {
            // The signal handlers must be installed before the work starts.
            biased;
            signalled = &mut signal, if !task.is_cancelled() => signalled.map(|()| task.cancel())?,
            result = &mut work => return result.map_err(|error| failed(action, error)),
            _ = updates.changed() => {}
        }
        let now = *updates.borrow();
        if !std::mem::replace(&mut is_paused, now.is_paused) && is_paused {
            bar.note(crate::transfer::WAITING_FOR_ROOM);
        }
        if std::mem::replace(&mut phase, now.phase) != now.phase {
            bar.end();
            bar = Progress::new(
                if phase == Phase::Verifying { "verify the backup" } else { &action }.to_owned(),
                now.total,
            );
            if phase == Phase::WaitingForLock {
                bar.note(
                    "waiting for a deletion in this volume's backups; a dead process's lock expires in 5 minutes, \
                     or 25 in a bucket",
                );
            }
        }
        bar.set(now.done, now.total);
    }
}
