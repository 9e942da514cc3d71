//! Waits for conditions by polling them.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Repeats `attempt` until it succeeds, and returns its value. After the timeout, panics with `what` and the last error.
#[track_caller]
pub fn wait_until<T>(what: &str, timeout: Duration, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    const POLL_MIN: Duration = Duration::from_millis(20);
    const POLL_MAX: Duration = Duration::from_millis(400);
    let begin = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(reason) if begin.elapsed() > timeout => panic!("{what} after {timeout:?}: {reason}"),
            // Most conditions start a command, and polling without a backoff would starve the daemons.
            Err(_) => std::thread::sleep((begin.elapsed() / 4).clamp(POLL_MIN, POLL_MAX)),
        }
    }
}

/// Like [`wait_until`], for a minute.
#[track_caller]
pub fn eventually<T>(what: &str, attempt: impl FnMut() -> Result<T, String>) -> T {
    wait_until(what, Duration::from_secs(60), attempt)
}

/// Waits until a file, such as a log, contains `part`.
#[track_caller]
pub fn wait_for_text(file: impl AsRef<Path>, part: &str, timeout: Duration) {
    let file = file.as_ref();
    wait_until(&format!("{} lacks {part:?}", file.display()), timeout, || {
        let text = std::fs::read_to_string(file).map_err(|error| error.to_string())?;
        if text.contains(part) { Ok(()) } else { Err(text) }
    });
}

/// Sets the flag when it is dropped, so that the threads of a scope also end when an assertion fails.
#[derive(Debug)]
pub struct Stop<'a>(pub &'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
