//! `ashlar schedule`: creates, changes and deletes the records that the daemons run.

mod options;
mod run;
mod show;
mod tiering;

use crate::args::{ScheduleCommand, ScheduleOptions, confirm_lock};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_protect::ProtectError;
use ashlar_protect::schedule::{self, Deleted, Kind, find, set_paused};
use ashlar_schedule::Service;
use ashlar_schedule_core::{RequestError, protection, reads};
use ashlar_trust::unix_now;
use ashlar_types::Name;
use serde::Serialize;

pub async fn run(control: &Control, command: ScheduleCommand) -> Result<Output, CliError> {
    let service = &Service(control.client().clone());
    match command {
        ScheduleCommand::Create { name, backup, fast_pool, cheap_pool, options } => {
            let kind = match fast_pool.zip(cheap_pool) {
                Some((fast, cheap)) => Kind::Tiering { fast, cheap },
                None if backup => Kind::Backup,
                None => Kind::Snapshot,
            };
            let new = schedule::define(service, name, kind, &options::settings(control, &options).await?).await?;
            let notes = show::coverage_notes(service, new.clone()).await?;
            schedule::create(service, &new).await?;
            notes.iter().for_each(|note| crate::output::note(note));
            Ok(show::changed(&new, "created"))
        }
        ScheduleCommand::List => Ok(show::list(&reads::schedules(service).await?)),
        ScheduleCommand::Show { name } => show::one(service, find(service, &name).await?.schedule).await,
        ScheduleCommand::Set { name, options } => set(control, service, &name, &options).await,
        ScheduleCommand::Run { name, wait } => run::run(service, &name, wait).await,
        ScheduleCommand::Pause { name } => Ok(show::changed(&set_paused(service, &name, true).await?, "paused")),
        ScheduleCommand::Resume { name } => Ok(show::changed(&set_paused(service, &name, false).await?, "resumed")),
        ScheduleCommand::Delete { name, snapshots } => delete(service, name, snapshots).await,
    }
}

async fn set(control: &Control, service: &Service, name: &Name, given: &ScheduleOptions) -> Result<Output, CliError> {
    if *given == ScheduleOptions::default() {
        return Err(CliError::Usage { what: "nothing to change; see `ashlar schedule set --help`".into() });
    }
    if let (Some(seconds), None) = (given.lock, given.lock_mode)
        && let Some(old) = find(service, name).await?.schedule.policy.keep.lock.filter(|old| seconds > old.seconds)
    {
        confirm_lock(old.mode, given.accept_irreversible)?;
    }
    let settings = options::settings(control, given).await?;
    let changed = schedule::change(service, name, &settings).await?;
    if settings.scope.is_some() {
        // This only spares the health checks the wait for the API's next survey.
        let _ = protection::survey(service, unix_now()).await;
    }
    Ok(show::changed(&changed, "changed"))
}

async fn delete(service: &Service, name: Name, with_snapshots: bool) -> Result<Output, CliError> {
    let Deleted { snapshots_deleted, snapshots_kept } = schedule::delete(service, &name, with_snapshots).await?;
    let detail = match (with_snapshots, snapshots_kept) {
        (true, _) => format!("; snapshots: {snapshots_deleted} deleted, {snapshots_kept} in use and kept"),
        (false, 0) => String::new(),
        (false, _) => format!("; snapshots: {snapshots_kept} kept"),
    };
    let text = format!("schedule {name} deleted{detail}");
    Ok(Output::new(text, DeletedJson { name, deleted: true, snapshots_deleted, snapshots_kept }))
}

impl From<ProtectError> for CliError {
    fn from(error: ProtectError) -> CliError {
        match error {
            ProtectError::Invalid(invalid) => CliError::Usage { what: invalid.0 },
            ProtectError::Refused(what) => CliError::Precondition { what },
            ProtectError::Control(error) => error.into(),
            ProtectError::Schedule(error) => error.into(),
            ProtectError::Link(error) => error.into(),
        }
    }
}

impl From<RequestError> for CliError {
    fn from(error: RequestError) -> CliError {
        CliError::Schedule(error)
    }
}

#[derive(Serialize)]
struct DeletedJson {
    name: Name,
    deleted: bool,
    snapshots_deleted: usize,
    snapshots_kept: usize,
}
