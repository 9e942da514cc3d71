//! Creates, changes and deletes the records that the scheduler runs.

mod definition;
mod preview;

pub use ashlar_schedule::Service;
pub use definition::{Kind, Scope, Settings};
pub use preview::{Expiring, Preview, preview};

use crate::{ProtectError, find_pool, not_found};
use ashlar_schedule_core::{Metadata, RequestError, local_id, reads};
use ashlar_schedule_types::{Action, Invalid, Policy, Retention, Schedule, Stored, Target, Tier, Tiering};
use ashlar_trust::unix_now;
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;

/// Leaves room for the dot and the site's name that each peer appends.
const NAME_BYTES_MAX: usize = 64;
/// A run changes its schedule's record only twice, so few attempts can collide with it.
const ATTEMPTS_MAX: usize = 10;
const DELETE_BATCH: usize = 64;

#[derive(Clone, Copy, Debug)]
pub struct Deleted {
    pub snapshots_deleted: usize,
    pub snapshots_kept: usize,
}

/// Parses the name of a new schedule.
pub fn new_name(text: &str) -> Result<Name, String> {
    if text.len() > NAME_BYTES_MAX {
        return Err(format!("a schedule's name has up to {NAME_BYTES_MAX} letters, digits, '.', '_' and '-'"));
    }
    Name::new(text).map_err(|error| error.to_string())
}

/// Checks a new schedule, which [`create`] then stores.
pub async fn define(service: &Service, name: Name, kind: Kind, given: &Settings) -> Result<Schedule, ProtectError> {
    check_not_of_peer(service, &name).await?;
    let (action, tiering) = match kind {
        Kind::Tiering { fast, cheap } => {
            let fast = Tier { id: find_pool(&service.0, &fast).await?.id, name: fast };
            let cheap = Tier { id: find_pool(&service.0, &cheap).await?.id, name: cheap };
            let tiering = Tiering { fast, cheap, idle_seconds: 0, moves_max: Tiering::MOVES_DEFAULT, rate: None };
            (Action::Migration, Some(tiering))
        }
        Kind::Snapshot if !matches!(given.scope, Some(Scope::Metadata { .. })) => (Action::Snapshot, None),
        Kind::Snapshot | Kind::Backup => (Action::Backup, None),
    };
    let both_pools = tiering.as_ref().map(|tiering| Target::Pools { ids: tiering.pools() });
    let target = given.target(&service.0).await?.or(both_pools);
    let target = target.ok_or_else(|| Invalid("a schedule needs volumes, a pool, labels or a directory".into()))?;
    let timing =
        given.timing.clone().ok_or_else(|| Invalid("a schedule needs an interval or a cron expression".into()))?;
    let defaults =
        Policy { action, timing, zone: "UTC".into(), keep: Retention::default(), paused: false, verify: None, tiering };
    Ok(Schedule::new(local_id(ashlar_mirror::random_id()), name, target, given.policy(defaults)?, unix_now())?)
}

pub async fn create(service: &Service, schedule: &Schedule) -> Result<(), ProtectError> {
    let (others, max) = (reads::schedules(service).await?, Schedule::COUNT_MAX);
    if others.iter().filter(|other| other.schedule.origin.is_none()).count() >= max {
        let why = format!("a cluster can have at most {max} schedules; select volumes by label or pool to share one");
        return Err(ProtectError::Refused(why));
    }
    match service.request(schedule.create()).await {
        Err(RequestError::Outdated) => Err(ProtectError::Refused(format!(
            "schedule {} exists already; change it with `ashlar schedule set`",
            schedule.name
        ))),
        result => Ok(result.map(drop)?),
    }
}

/// The next run applies a new retention.
pub async fn change(service: &Service, name: &Name, given: &Settings) -> Result<Schedule, ProtectError> {
    let target = given.target(&service.0).await?;
    let change = update(service, name, |stored, schedule| {
        apply(schedule, target.clone(), given)?;
        Ok(stored.replace(schedule))
    });
    change.await
}

fn apply(schedule: &mut Schedule, target: Option<Target>, given: &Settings) -> Result<(), ProtectError> {
    if let Some(mut target) = target {
        check_local(schedule, "change the volumes of")?;
        if matches!(target, Target::Metadata { .. }) != schedule.is_of_metadata() {
            let why = "a schedule cannot change between volumes and the metadata; create another one";
            return Err(Invalid(why.into()).into());
        }
        // New members must not silently cost a group its consistency.
        if let Target::Volumes { group: group @ None, .. } = &mut target {
            *group = schedule.target.group().cloned();
        }
        (schedule.target, schedule.origin) = (target, None);
        schedule.progress.saved_on.clear();
        schedule.progress.is_encrypted = false;
    }
    Ok(schedule.set_policy(given.policy(schedule.policy.clone())?, unix_now())?)
}

pub async fn set_paused(service: &Service, name: &Name, paused: bool) -> Result<Schedule, ProtectError> {
    change(service, name, &Settings { paused: Some(paused), ..Settings::default() }).await
}

/// Asks for a run outside the schedule's times.
pub async fn request_run(service: &Service, name: &Name) -> Result<Schedule, ProtectError> {
    let request = update(service, name, |stored, schedule| {
        schedule.request_run()?;
        Ok(stored.replace(schedule))
    });
    request.await
}

/// Backups always stay, and so do snapshots that are in use or locked.
pub async fn delete(service: &Service, name: &Name, with_snapshots: bool) -> Result<Deleted, ProtectError> {
    let mut before = 0;
    if with_snapshots {
        check_local(&find(service, name).await?.schedule, "delete")?;
        // The record goes last, so that an interrupted deletion can be repeated.
        let schedule = set_paused(service, name, true).await?.id;
        let all = reads::snapshots(service, schedule, None).await?;
        before = all.len();
        for batch in all.chunks(DELETE_BATCH) {
            let snapshots = batch.iter().map(|snapshot| (snapshot.volume, snapshot.id)).collect();
            service.request(ControlRequest::ScheduledExpire { schedule, snapshots }).await?;
        }
    }
    let deleted = update(service, name, |stored, schedule| check_local(schedule, "delete").map(|()| stored.delete()));
    let snapshots_kept = reads::snapshots(service, deleted.await?.id, None).await?.len();
    Ok(Deleted { snapshots_deleted: before.saturating_sub(snapshots_kept), snapshots_kept })
}

pub async fn find(service: &Service, name: &Name) -> Result<Stored, ProtectError> {
    let found = reads::schedules(service).await?.into_iter().find(|stored| stored.schedule.name == *name);
    found.ok_or_else(|| not_found("schedule", name))
}

/// Sends the request that `change` makes of the current record, and returns the schedule as `change` left it.
async fn update(
    service: &Service,
    name: &Name,
    change: impl Fn(&Stored, &mut Schedule) -> Result<ControlRequest, ProtectError>,
) -> Result<Schedule, ProtectError> {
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

/// A peer's schedule arrives as `NAME.PEER`, and is left out if that name is taken.
async fn check_not_of_peer(service: &Service, name: &Name) -> Result<(), ProtectError> {
    if !name.as_str().contains('.') {
        return Ok(());
    }
    let peers = ashlar_mirror_link::peers(&service.0).await?;
    match peers.iter().map(|peer| &peer.name).find(|peer| name.as_str().ends_with(&format!(".{peer}"))) {
        Some(peer) => {
            Err(Invalid(format!("names that end in .{peer} are reserved for the schedules of peer {peer}")).into())
        }
        None => Ok(()),
    }
}

fn check_local(schedule: &Schedule, verb: &str) -> Result<(), ProtectError> {
    let Some(peer) = schedule.carried_from() else { return Ok(()) };
    Err(ProtectError::Refused(format!(
        "cannot {verb} schedule {}: it comes from {peer} with a mirror; do that at {peer}, or pause it here",
        schedule.name
    )))
}
