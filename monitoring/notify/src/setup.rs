//! Adds, tests, lists and removes targets, for the command line and the dashboard.

use crate::core::{ATTEMPT_SECONDS, Entry};
use crate::store::{self, LEDGERS, Stored, TARGETS, TRIALS, Trial, VERDICTS, Verdict};
use crate::target::Target;
use crate::unix_now;
use ashlar_health::Severity;
use ashlar_health::findings::NOTIFICATIONS;
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonKind, DaemonState, MonitorStatus};
use ashlar_types::records::Condition;
use ashlar_wire_control::records::{self, RecordsError};
use ashlar_wire_control::{ControlClientError, MetadataService};
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use utoipa::ToSchema;

pub const TARGETS_MAX: usize = 16;
const TRIALS_MAX: usize = 16;
/// Covers an attempt, and the wait for the duty of an instance that has just died.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(ATTEMPT_SECONDS + 25);
/// For the trial of a command that was interrupted. It allows for clocks that differ.
const TRIAL_LIFETIME: u64 = 600;
const POLL_PERIOD: Duration = Duration::from_millis(250);
const POLLS_PER_API_CHECK: u32 = 20;

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The target's settings are wrong, or its test has failed.
    #[error("{0}")]
    Invalid(String),
    #[error("notification target {0} does not exist")]
    NotFound(String),
    /// Something else has to be done first.
    #[error("{0}")]
    Refused(String),
    /// The same call may succeed later.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Records(#[from] RecordsError),
}

impl From<ControlClientError> for SetupError {
    fn from(error: ControlClientError) -> SetupError {
        SetupError::Records(error.into())
    }
}

/// A target without its secrets.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = NotificationStatus)]
pub struct Status {
    pub name: String,
    /// `email`, `heartbeat`, or the format of a webhook.
    pub kind: &'static str,
    /// The recipients and the mail server, or the scheme, host and port of the URL.
    pub destination: String,
    /// Null for a heartbeat, as is `delay`.
    pub severity: Option<Severity>,
    pub delay: Option<u64>,
    /// The period of a heartbeat, in seconds.
    pub every: Option<u64>,
    pub label: Option<String>,
    /// The number of problems that are owed an all-clear.
    pub open: usize,
    /// Whether a message has yet to be delivered.
    pub pending: bool,
    /// When the last message other than a test was delivered, in seconds since 1970.
    pub delivered_at: Option<u64>,
    pub failing_since: Option<u64>,
    /// Why the last attempt failed.
    pub failure: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = NotificationTest)]
pub struct Tested {
    pub name: String,
    /// The API instance that sent the test.
    pub instance: String,
}

pub async fn list(service: &dyn MetadataService) -> Result<Vec<Status>, SetupError> {
    let status = |Entry { target, ledger, .. }| Status {
        kind: target.kind(),
        destination: target.destination(),
        severity: target.heartbeat().is_none().then(|| target.lowest_severity()),
        delay: target.heartbeat().is_none().then(|| target.delay()),
        every: target.heartbeat(),
        open: ledger.open.len(),
        pending: ledger.pending.is_some(),
        delivered_at: ledger.delivered_at,
        failing_since: ledger.failure.as_ref().map(|failure| failure.since),
        failure: ledger.failure.map(|failure| failure.cause),
        name: target.name,
        label: target.label,
    };
    Ok(store::read(service).await?.entries.into_iter().map(status).collect())
}

/// Sends a test, and saves the target only if that succeeds. A replaced target passes on what it is owed.
pub async fn add(service: &dyn MetadataService, target: &Target, replace: bool) -> Result<Tested, SetupError> {
    target.check().map_err(SetupError::Invalid)?;
    let stored = store::read(service).await?;
    check_room(&stored, target, replace)?;
    let tested = run_trial(service, &stored, target, "was not saved, because its test failed").await?;

    let stored = store::read(service).await?;
    let old = check_room(&stored, target, replace)?;
    let mut change = records::put(&format!("{TARGETS}{}", target.name), old.map(|old| old.target_revision), target)?;
    change.conditions.push(Condition::Unchanged { prefix: TARGETS.to_owned(), since: stored.since });
    // A heartbeat would never deliver what the ledger holds, and other targets would never end its failure.
    if target.heartbeat().is_some() || old.is_some_and(|old| old.target.heartbeat().is_some()) {
        change.delete = store::deletion(&[LEDGERS, NOTIFICATIONS], &target.name)?.delete;
    }
    records::change(service, change).await?;
    Ok(tested)
}

pub async fn test(service: &dyn MetadataService, name: &Name) -> Result<Tested, SetupError> {
    let stored = store::read(service).await?;
    let entry = stored.entries.iter().find(|entry| entry.target.name == name.as_str());
    let entry = entry.ok_or_else(|| SetupError::NotFound(name.to_string()))?;
    run_trial(service, &stored, &entry.target, "failed its test").await
}

pub async fn remove(service: &dyn MetadataService, name: &Name) -> Result<(), SetupError> {
    if records::get(service, &format!("{TARGETS}{name}")).await?.is_none() {
        return Err(SetupError::NotFound(name.to_string()));
    }
    let mut change = store::deletion(&[TARGETS, LEDGERS, NOTIFICATIONS], name.as_str())?;
    // The trial of an interrupted command has the secrets too.
    let trials = store::read(service).await?.trials;
    for id in trials.iter().filter(|(_, (_, trial, _))| trial.target.name == name.as_str()).map(|(id, _)| id) {
        change.delete.extend(store::deletion(&[TRIALS, VERDICTS], id)?.delete);
    }
    Ok(records::change(service, change).await.map(drop)?)
}

/// Returns the entry that `target` replaces.
fn check_room<'a>(stored: &'a Stored, target: &Target, replace: bool) -> Result<Option<&'a Entry>, SetupError> {
    match stored.entries.iter().find(|entry| entry.target.name == target.name) {
        Some(_) if !replace => Err(SetupError::Refused(format!(
            "notification target {} already exists; choose another name, or replace it",
            target.name
        ))),
        None if stored.entries.len() >= TARGETS_MAX => {
            Err(SetupError::Refused(format!("a cluster can have at most {TARGETS_MAX} notification targets")))
        }
        old => Ok(old),
    }
}

async fn run_trial(
    service: &dyn MetadataService,
    stored: &Stored,
    target: &Target,
    failed: &str,
) -> Result<Tested, SetupError> {
    require_api(service).await?;
    let (id, now) = (uuid::Uuid::new_v4().simple().to_string(), unix_now());
    let trial = Trial { target: target.clone(), expires_at: now + TRIAL_LIFETIME };
    let mut change = records::put(&format!("{TRIALS}{id}"), None, &trial)?;
    let expired = Vec::from_iter(stored.trials.iter().filter(|(_, (_, trial, _))| trial.expires_at < now));
    if stored.trials.len() - expired.len() >= TRIALS_MAX {
        return Err(SetupError::Unavailable("too many tests are running; try again in a few minutes".to_owned()));
    }
    for (id, _) in expired {
        change.delete.extend(store::deletion(&[TRIALS, VERDICTS], id)?.delete);
    }
    records::change(service, change).await?;
    let verdict = wait_for_verdict(service, &id).await;
    records::change(service, store::deletion(&[TRIALS, VERDICTS], &id)?).await?;
    let name = target.name.clone();
    match verdict? {
        Verdict { instance, failure: None } => Ok(Tested { name, instance }),
        Verdict { instance, failure: Some(cause) } => {
            Err(SetupError::Invalid(format!("target {name} {failed} on the API at {instance}: {cause}")))
        }
    }
}

async fn require_api(service: &dyn MetadataService) -> Result<(), SetupError> {
    let monitor: MonitorStatus = service.call(ControlRequest::MonitorStatus).await?;
    if monitor.daemons.iter().any(|it| it.id.kind == DaemonKind::Api && it.state == DaemonState::Up) {
        return Ok(());
    }
    let what = "no API instance is running, and the API sends the notifications; start one, and try again";
    Err(SetupError::Refused(what.to_owned()))
}

async fn wait_for_verdict(service: &dyn MetadataService, id: &str) -> Result<Verdict, SetupError> {
    let deadline = Instant::now() + TRIAL_TIMEOUT;
    for poll in (1..).take_while(|_| Instant::now() < deadline) {
        sleep(POLL_PERIOD).await;
        if let Some(verdict) = records::one(service, &format!("{VERDICTS}{id}")).await? {
            return Ok(verdict.value);
        }
        // An instance that has just died counts as running for a few seconds.
        if poll % POLLS_PER_API_CHECK == 0 {
            require_api(service).await?;
        }
    }
    Err(SetupError::Unavailable(format!(
        "no API instance has run the test within {} s; check `ashlar health`, and that the API has been upgraded",
        TRIAL_TIMEOUT.as_secs()
    )))
}
