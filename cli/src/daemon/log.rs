//! A daemon's log, which goes to stderr. A log that cannot be written loses lines and never ends the daemon.

use crate::error::CliError;
use rustix::fs::{FileType, fstat, ftruncate};
use std::io::{IsTerminal, stderr};
use std::time::Duration;
use tracing_subscriber::EnvFilter;

const DELETION_POLL: Duration = Duration::from_secs(2);

pub fn start(filter: &str) -> Result<(), CliError> {
    let filter =
        EnvFilter::try_new(filter).map_err(|error| CliError::Conflict { what: format!("--log {filter}: {error}") })?;
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(stderr)
        .with_ansi(stderr().is_terminal())
        // It would report a failed write with `eprintln!`, which panics when stderr is on a full file system.
        .log_internal_errors(false)
        .init();
    if fstat(stderr()).is_ok_and(|log| FileType::from_raw_mode(log.st_mode).is_file() && log.st_nlink > 0) {
        let thread = std::thread::Builder::new().name("log".into()).spawn(empty_when_deleted);
        thread.map_err(|source| CliError::System { what: "cannot start threads", source })?;
    }
    Ok(())
}

/// A deleted file keeps its space while it is open, and an operator deletes logs to get that space.
fn empty_when_deleted() {
    loop {
        std::thread::sleep(DELETION_POLL);
        if fstat(stderr()).is_ok_and(|log| log.st_nlink == 0 && log.st_blocks > 0) {
            // There is no log left to report a failure to.
            let _ = ftruncate(stderr(), 0);
        }
    }
}
