//! The command line's timeout and messages for operations that wait for a barrier.

use crate::control::Control;
use crate::error::CliError;
use ashlar_health::text::name_some;
use ashlar_ops::{WaitError, fence};
use ashlar_types::{DiskName, VolumeId};
use std::time::Duration;

/// Every PG of the pool passes the barrier, which may first have to replace a primary that died.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the previous holders are fenced. `done` names the operation, for the error.
pub async fn wait_until_passed(
    control: &Control,
    name: &DiskName,
    volume: VolumeId,
    done: &'static str,
) -> Result<(), CliError> {
    let not_fenced = |pgs| CliError::NotFenced { name: name.to_string(), done, waited: TIMEOUT, pgs };
    fence::wait(control, volume, TIMEOUT).await.map_err(|error| explain(error, not_fenced))
}

/// `timed_out` gets a description of what the barrier is waiting for.
pub fn explain(error: WaitError, timed_out: impl FnOnce(String) -> CliError) -> CliError {
    match error {
        WaitError::Control(error) => error.into(),
        WaitError::TimedOut { pgs: Some(pgs) } => timed_out(name_some(pgs.iter().copied())),
        WaitError::TimedOut { pgs: None } => timed_out("the final confirmation".to_owned()),
    }
}
