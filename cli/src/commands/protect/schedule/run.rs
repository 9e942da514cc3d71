//! `ashlar schedule run`: asks for a run outside the schedule's times.

use super::show;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::progress::explain_wait;
use ashlar_protect::schedule::{find, request_run};
use ashlar_schedule::Service;
use ashlar_types::Name;
use std::time::{Duration, Instant};

const POLL_PAUSE: Duration = Duration::from_millis(250);
/// Longer than it takes another API instance to take over.
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(service: &Service, name: &Name, wait: bool) -> Result<Output, CliError> {
    let requested = request_run(service, name).await?;
    if !wait {
        return Ok(show::changed(&requested, "triggered"));
    }
    let previous = requested.progress.run.map(|run| run.started_at);
    let text = format!("waiting for the run of schedule {name}. Interrupting this command does not cancel it.");
    explain_wait(&text, wait_for_run(service, name, previous)).await
}

/// `previous` is the start of the run before the requested one.
async fn wait_for_run(service: &Service, name: &Name, previous: Option<u64>) -> Result<Output, CliError> {
    let mut idle_since = Instant::now();
    loop {
        tokio::time::sleep(POLL_PAUSE).await;
        let schedule = find(service, name).await?.schedule;
        if let Some(last) = schedule.progress.last.as_ref().filter(|last| Some(last.started_at) > previous) {
            return Ok(show::finished(&schedule, last));
        }
        if schedule.next_run_at().is_none() {
            let what = format!("schedule {name} was paused or went on standby before the run finished");
            return Err(CliError::Precondition { what });
        }
        if schedule.is_running() {
            idle_since = Instant::now();
        } else if idle_since.elapsed() > START_TIMEOUT {
            let what = format!("the run of schedule {name} has not started yet; see `ashlar health`");
            return Err(CliError::Unavailable { what });
        }
    }
}
