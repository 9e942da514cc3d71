//! `ashlar schedule`: creates, changes and deletes the records that the daemons run.

mod options;
mod run;
mod show;
mod tiering;

use super::upgrade;
use crate::args::{ScheduleCommand, ScheduleOptions};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_schedule::Service;
use ashlar_schedule_core::{Metadata, RequestError, local_id, protection, reads};
use ashlar_schedule_types::{Action, Invalid, Policy, Retention, Schedule, Stored, Target, Tiering};
use ashlar_trust::unix_now;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::{Level, Name};
use serde::Serialize;

/// A run changes its schedule's record only twice, so few attempts can collide with it.
const ATTEMPTS_MAX: usize = 10;
const DELETE_BATCH: usize = 64;

pub async fn run(control: &Control, command: ScheduleCommand) -> Result<Output, CliError> {
    if !matches!(command, ScheduleCommand::List) && upgrade::level(control).await? < Level::FIVE {
        return Err(refuse("schedules require level 5; upgrade all daemons, and run `ashlar upgrade finish`"));
    }
    let service = &Service(control.client().clone());
    if let ScheduleCommand::Create { options, .. } | ScheduleCommand::Set { options, .. } = &command
        && let Some(option) = options::of_level_six(options)
    {
        check_level_six(service, option).await?;
    }
    match command {
        ScheduleCommand::Create { name, backup, fast_pool, cheap_pool, options } => {
            let tiering = tiering::new(control, fast_pool.zip(cheap_pool), &options).await?;
            create(control, service, name, backup, tiering, &options).await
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

async fn create(
    control: &Control,
    service: &Service,
    name: Name,
    backup: bool,
    tiering: Option<Tiering>,
    given: &ScheduleOptions,
) -> Result<Output, CliError> {
    check_not_of_peer(control, &name).await?;
    let both_pools = tiering.as_ref().map(|tiering| Target::Pools { ids: tiering.pools() });
    let target = options::target(control, given).await?.or(both_pools).expect("the parser requires a target");
    let defaults = Policy {
        action: match tiering {
            Some(_) => Action::Migration,
            None if backup || given.metadata.is_some() => Action::Backup,
            None => Action::Snapshot,
        },
        timing: options::timing(given).expect("the parser requires a timing"),
        zone: "UTC".into(),
        keep: Retention::default(),
        paused: false,
        verify: None,
        tiering,
    };
    let mut random = [0; 8];
    ashlar_system::random::fill(&mut random)?;
    let id = local_id(u64::from_le_bytes(random));
    let schedule = Schedule::new(id, name.clone(), target, options::policy(defaults, given)?, unix_now())?;
    let others = reads::schedules(service).await?;
    if others.iter().filter(|other| other.schedule.origin.is_none()).count() >= Schedule::COUNT_MAX {
        let max = Schedule::COUNT_MAX;
        return Err(refuse(format!("a cluster can have at most {max} schedules; use --label or --pool to share one")));
    }
    let notes = show::coverage_notes(service, schedule.clone()).await?;
    match service.request(schedule.create()).await {
        Err(RequestError::Outdated) => {
            return Err(refuse(format!("schedule {name} exists already; change it with `ashlar schedule set`")));
        }
        result => result?,
    };
    notes.iter().for_each(|note| crate::output::note(note));
    Ok(show::changed(&schedule, "created"))
}

/// A peer's schedule arrives as `NAME.PEER`, and is left out if that name is taken.
async fn check_not_of_peer(control: &Control, name: &Name) -> Result<(), CliError> {
    if !name.as_str().contains('.') {
        return Ok(());
    }
    let peers = ashlar_mirror_link::peers(control.client()).await?;
    match peers.iter().map(|peer| &peer.name).find(|peer| name.as_str().ends_with(&format!(".{peer}"))) {
        Some(peer) => Err(CliError::Usage {
            what: format!("names that end in .{peer} are reserved for the schedules of peer {peer}"),
        }),
        None => Ok(()),
    }
}

async fn set(control: &Control, service: &Service, name: &Name, given: &ScheduleOptions) -> Result<Output, CliError> {
    if *given == ScheduleOptions::default() {
        return Err(CliError::Usage { what: "nothing to change; see `ashlar schedule set --help`".into() });
    }
    let target = options::target(control, given).await?;
    let change = update(service, name, |stored, schedule| {
        if let Some(mut target) = target.clone() {
            check_local(schedule, "change the volumes of")?;
            if given.metadata.is_some() != schedule.is_of_metadata() {
                return Err(CliError::Usage {
                    what: "a schedule cannot change between volumes and the metadata; create another one".into(),
                });
            }
            // New members must not silently cost a group its consistency.
            if let Target::Volumes { group: group @ None, .. } = &mut target {
                *group = schedule.target.group().cloned();
            }
            (schedule.target, schedule.origin) = (target, None);
            schedule.progress.saved_on.clear();
            schedule.progress.is_encrypted = false;
        }
        schedule.set_policy(options::policy(schedule.policy.clone(), given)?, unix_now())?;
        Ok(stored.replace(schedule))
    });
    let changed = change.await?;
    if target.is_some() {
        // This only spares the health checks the wait for the API's next survey.
        let _ = protection::survey(service, unix_now()).await;
    }
    Ok(show::changed(&changed, "changed"))
}

async fn set_paused(service: &Service, name: &Name, paused: bool) -> Result<Schedule, CliError> {
    let change = update(service, name, |stored, schedule| {
        schedule.set_policy(Policy { paused, ..schedule.policy.clone() }, unix_now())?;
        Ok(stored.replace(schedule))
    });
    change.await
}

async fn delete(service: &Service, name: Name, with_snapshots: bool) -> Result<Output, CliError> {
    let mut before = 0;
    if with_snapshots {
        check_local(&find(service, &name).await?.schedule, "delete")?;
        // The record goes last, so that an interrupted command can be repeated.
        let schedule = set_paused(service, &name, true).await?.id;
        let all = reads::snapshots(service, schedule, None).await?;
        before = all.len();
        for batch in all.chunks(DELETE_BATCH) {
            let snapshots = batch.iter().map(|snapshot| (snapshot.volume, snapshot.id)).collect();
            service.request(ControlRequest::ScheduledExpire { schedule, snapshots }).await?;
        }
    }
    let deleted = update(service, &name, |stored, schedule| check_local(schedule, "delete").map(|()| stored.delete()));
    let snapshots_kept = reads::snapshots(service, deleted.await?.id, None).await?.len();
    let snapshots_deleted = before.saturating_sub(snapshots_kept);
    let detail = match (with_snapshots, snapshots_kept) {
        (true, _) => format!("; snapshots: {snapshots_deleted} deleted, {snapshots_kept} in use and kept"),
        (false, 0) => String::new(),
        (false, _) => format!("; snapshots: {snapshots_kept} kept"),
    };
    let text = format!("schedule {name} deleted{detail}");
    Ok(Output::new(text, DeletedJson { name, deleted: true, snapshots_deleted, snapshots_kept }))
}

/// Sends the request that `change` makes of the current record, and returns the schedule as `change` left it.
async fn update(
    service: &Service,
    name: &Name,
    change: impl Fn(&Stored, &mut Schedule) -> Result<ControlRequest, CliError>,
) -> Result<Schedule, CliError> {
    for _ in 0..ATTEMPTS_MAX {
        let stored = find(service, name).await?;
        let mut schedule = stored.schedule.clone();
        match service.request(change(&stored, &mut schedule)?).await {
            Err(RequestError::Outdated) => {}
            result => return Ok(result.map(|_| schedule)?),
        }
    }
    Err(RequestError::Outdated.into())
}

async fn find(service: &Service, name: &Name) -> Result<Stored, CliError> {
    let found = reads::schedules(service).await?.into_iter().find(|stored| stored.schedule.name == *name);
    found.ok_or_else(|| not_found("schedule", name))
}

async fn check_level_six(service: &Service, what: &str) -> Result<(), CliError> {
    if service.level().await? < Level::SIX {
        return Err(refuse(format!("{what} requires level 6; upgrade all daemons, and run `ashlar upgrade finish`")));
    }
    Ok(())
}

fn check_local(schedule: &Schedule, verb: &str) -> Result<(), CliError> {
    let Some(peer) = schedule.carried_from() else { return Ok(()) };
    Err(refuse(format!(
        "cannot {verb} schedule {}: it comes from {peer} with a mirror; do that at {peer}, or pause it here",
        schedule.name
    )))
}

fn not_found(what: &str, name: &Name) -> CliError {
    CliError::Control(ControlError::NotFound { what: what.into(), name: name.to_string() }.into())
}

fn refuse(what: impl ToString) -> CliError {
    CliError::Precondition { what: what.to_string() }
}

impl From<Invalid> for CliError {
    fn from(error: Invalid) -> CliError {
        CliError::Usage { what: error.to_string() }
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
