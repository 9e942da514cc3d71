//! `ashlar upgrade start|pause|resume|cancel`. The agents do the work, so these commands only change and watch a record.

use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_health::text::{name_some, utc};
use ashlar_trust::unix_now;
use ashlar_types::{VERSION, rounded_duration};
use ashlar_upgrade::core::Refusal;
use ashlar_upgrade::{Upgrade, UpgradeError, UpgradeState, commands, store};
use ashlar_wire_control::ControlClientError;
use ashlar_wire_control::records::RecordsError;
use serde::Serialize;
use std::time::{Duration, Instant};

const POLL_PERIOD: Duration = Duration::from_secs(1);
/// An agent needs a few seconds to report a package that was just installed.
const REPORT_TIMEOUT: Duration = Duration::from_secs(8);
/// Most waits end sooner by themselves.
const ADVICE_AFTER: Duration = Duration::from_secs(60);
/// An agent that cannot report, such as a witness's, acts within this time.
const OPERATOR_ADVICE_AFTER: Duration = Duration::from_secs(10);
const OUTAGE_MAX: Duration = Duration::from_secs(300);

#[derive(Serialize)]
struct UpgradeJson {
    /// Null if there was nothing to do.
    upgrade: Option<Upgrade>,
}

impl From<UpgradeError> for CliError {
    fn from(error: UpgradeError) -> CliError {
        match error {
            UpgradeError::Refused(refusal) => CliError::Precondition { what: refusal.to_string() },
            UpgradeError::Records(error) => error.into(),
        }
    }
}

pub async fn start(control: &Control, allow_downtime: bool, no_wait: bool) -> Result<Output, CliError> {
    let begin = Instant::now();
    let upgrade = loop {
        match commands::start(control.client(), VERSION, allow_downtime).await {
            Err(UpgradeError::Refused(Refusal::Unprepared(_))) if begin.elapsed() < REPORT_TIMEOUT => {
                tokio::time::sleep(POLL_PERIOD).await;
            }
            // A new build of the same version is known only from the agents' reports.
            Err(UpgradeError::Refused(Refusal::NothingToDo(_))) if begin.elapsed() < REPORT_TIMEOUT / 2 => {
                tokio::time::sleep(POLL_PERIOD).await;
            }
            Err(UpgradeError::Refused(Refusal::NothingToDo(_))) => {
                let text = format!("Nothing to restart: all daemons that are up run {VERSION}.");
                return Ok(Output::new(text, UpgradeJson { upgrade: None }));
            }
            started => break started?,
        }
    };
    if no_wait { Ok(output(upgrade)) } else { follow(control, upgrade).await }
}

pub async fn pause(control: &Control) -> Result<Output, CliError> {
    Ok(output(commands::pause(control.client()).await?))
}

pub async fn resume(control: &Control, no_wait: bool) -> Result<Output, CliError> {
    let upgrade = commands::resume(control.client()).await?;
    if no_wait { Ok(output(upgrade)) } else { follow(control, upgrade).await }
}

pub async fn cancel(control: &Control) -> Result<Output, CliError> {
    Ok(output(commands::cancel(control.client()).await?))
}

/// Returns `None` also if the caller's role may not read it.
pub async fn latest(control: &Control) -> Result<Option<Upgrade>, CliError> {
    match store::load(control).await {
        Err(RecordsError::Control(ControlClientError::Denied { .. })) => Ok(None),
        loaded => Ok(loaded?.map(|upgrade| upgrade.value)),
    }
}

/// Prints each wait, until the upgrade no longer runs.
async fn follow(control: &Control, mut upgrade: Upgrade) -> Result<Output, CliError> {
    note(&format!("Upgrading to {}. The upgrade goes on if you interrupt this command.", upgrade.version));
    let (mut shown, mut advice_due, mut heard_at) = (None, None, Instant::now());
    while upgrade.state == UpgradeState::Running {
        if let Some(wait) = &upgrade.waiting {
            if shown.replace(wait.what.clone()).as_ref() != Some(&wait.what) {
                note(&format!("[{}/{}] waiting for {}", restarted(&upgrade), upgrade.total, wait.what));
                advice_due =
                    Some(Instant::now() + if wait.needs_operator { OPERATOR_ADVICE_AFTER } else { ADVICE_AFTER });
            } else if advice_due.take_if(|due| Instant::now() >= *due).is_some() {
                note(&format!("still waiting: {}", wait.advice));
            }
        }
        tokio::time::sleep(POLL_PERIOD).await;
        match store::load(control.client()).await {
            Ok(Some(loaded)) => (upgrade, heard_at) = (loaded.value, Instant::now()),
            Ok(None) => {
                let what = "the metadata was restored to a time before this upgrade; start it again".to_owned();
                return Err(CliError::Precondition { what });
            }
            // The metadata nodes restart too.
            Err(RecordsError::Control(error)) if error.is_outage() && heard_at.elapsed() < OUTAGE_MAX => {
                if shown.take().is_some() {
                    note("waiting for the metadata service");
                }
                upgrade.waiting = None;
            }
            Err(error) => return Err(error.into()),
        }
    }
    let failure = (upgrade.state != UpgradeState::Completed).then(|| "the upgrade has not completed".to_owned());
    let level = super::level(control).await?;
    let text = format!("{}\n{}", describe(&upgrade), super::describe(level));
    Ok(Output::new(text, UpgradeJson { upgrade: Some(upgrade) }).failed(failure))
}

fn output(upgrade: Upgrade) -> Output {
    Output::new(describe(&upgrade), UpgradeJson { upgrade: Some(upgrade) })
}

fn restarted(upgrade: &Upgrade) -> usize {
    upgrade.total.saturating_sub(upgrade.remaining)
}

pub fn describe(upgrade: &Upgrade) -> String {
    let Upgrade { version, total, progress_at, .. } = upgrade;
    let state = match upgrade.state {
        UpgradeState::Running => "is running".to_owned(),
        UpgradeState::Paused => format!("has been paused since {}", utc(*progress_at)),
        UpgradeState::Cancelled => format!("was cancelled at {}", utc(*progress_at)),
        UpgradeState::Completed => format!("completed at {}", utc(*progress_at)),
    };
    let mut text =
        format!("the upgrade to {version} {state}, with {} of {total} daemons restarted", restarted(upgrade));
    if let Some(wait) = &upgrade.waiting {
        let idle = rounded_duration(unix_now().saturating_sub(*progress_at));
        text += &format!("\nit last advanced {idle} ago, and waits for {}", wait.what);
        text += &format!("\n{}: {}", if wait.needs_operator { "what to do" } else { "if that lasts" }, wait.advice);
    }
    if !upgrade.skipped.is_empty() {
        let skipped = name_some(upgrade.skipped.iter());
        text += &format!(
            "\nskipped because they were down: {skipped}; run `ashlar upgrade start` again when they are back"
        );
    }
    text
}
