//! What a measurement demands of the programs that it starts.

use crate::error::BenchError;
use ashlar_test_kit::process::{self, Daemon};
use std::path::Path;
use std::time::Duration;

/// Fails with the end of the daemon's log if it has exited.
pub fn check_running(daemon: &Daemon, log: &Path) -> Result<(), BenchError> {
    if daemon.open().is_some_and(|handle| !handle.wait(Duration::ZERO)) {
        return Ok(());
    }
    Err(BenchError::Wrong(format!("{} has exited; its log ends with:\n{}", daemon.name, process::tail(log, 20))))
}

/// Fails unless the programs that `option` needs are installed. `packages` are the Debian packages that have them.
pub fn require_programs(option: &str, programs: &[&str], packages: &str) -> Result<(), BenchError> {
    let missing = process::absent(programs);
    match missing.is_empty() {
        true => Ok(()),
        false => Err(BenchError::Wrong(format!(
            "{option}: {} not found; `apt-get install --no-install-recommends {packages}` brings what is needed",
            missing.join(", ")
        ))),
    }
}

/// For this process and those that it starts.
pub fn raise_open_file_limit() -> Result<(), BenchError> {
    process::raise_open_file_limit()
        .map_err(|error| BenchError::Wrong(format!("cannot raise the open file limit: {error}")))
}
