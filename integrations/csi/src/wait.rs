//! Work that continues elsewhere.

use crate::Result;
use std::time::{Duration, Instant};
use tonic::Status;

pub const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A timeout is UNAVAILABLE, which tells Kubernetes that the work may still complete and the call must be repeated.
pub fn wait_for<T>(what: &str, timeout: Duration, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let (start, mut pause) = (Instant::now(), Duration::from_millis(10));
    loop {
        if let Some(value) = poll()? {
            return Ok(value);
        }
        if start.elapsed() >= timeout {
            return Err(Status::unavailable(format!("timed out waiting for {what}")));
        }
        std::thread::sleep(pause);
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Converts an error that occurs after a call has changed something. Kubernetes takes most other codes to mean that
/// nothing is left, and would not clean up.
pub fn unfinished(error: Status) -> Status {
    Status::unavailable(error.message())
}
