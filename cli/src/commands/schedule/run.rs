//! `ashlar schedule run`: asks for a run outside the schedule's times.

use super::{check_level_six, find, refuse, show, update};
use crate::error::CliError;
use crate::output::Output;
use ashlar_schedule::Service;
use ashlar_types::Name;
use std::time::{Duration, Instant};

const POLL_PAUSE: Duration = Duration::from_millis(250);
/// Longer than it takes another API instance to take over.
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(service: &Service, name: &Name, wait: bool) -> Result<Output, CliError> {
    check_level_six(service, "`schedule run`").await?;
    let request = update(service, name, |stored, schedule| {
        schedule.request_run()?;
        Ok(stored.replace(schedule))
    });
    let requested = request.await?;
    if !wait {
        return Ok(show::changed(&requested, "triggered"));
    }
    let previous = requested.progress.run.map(|run| run.started_at);
    let mut idle_since = Instant::now();
    loop {
        tokio::time::sleep(POLL_PAUSE).await;
        let schedule = find(service, name).await?.schedule;
        if let Some(last) = schedule.progress.last.as_ref().filter(|last| Some(last.started_at) > previous) {
            return Ok(show::finished(&schedule, last));
        }
        if schedule.next_run_at().is_none() {
            return Err(refuse(format!("schedule {name} was paused or went on standby before the run finished")));
        }
        if schedule.is_running() {
            idle_since = Instant::now();
        } else if idle_since.elapsed() > START_TIMEOUT {
            let what = format!("the run of schedule {name} has not started yet; see `ashlar health`");
            return Err(CliError::Unavailable { what });
        }
    }
}
