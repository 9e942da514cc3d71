//! Requests that a gateway cannot do without, and so repeats while the metadata service is unavailable.

use ashlar_types::error_text::reasons;
use ashlar_wire_control::Backoff;
use std::error::Error;
use std::time::{Duration, Instant};

const WARNING_PERIOD: Duration = Duration::from_secs(10);

/// Repeats `attempt` for as long as `is_transient` accepts its error. `purpose` is for the log.
pub(crate) async fn outlast<T, E: Error + 'static, F: Future<Output = Result<T, E>>>(
    purpose: &str,
    is_transient: impl Fn(&E) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    let (mut backoff, mut warned) = (Backoff::default(), None::<Instant>);
    loop {
        match attempt().await {
            Err(error) if !is_transient(&error) => return Err(error),
            Err(error) if warned.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) => {
                warned = Some(Instant::now());
                tracing::warn!(purpose, error = reasons(&error), "waiting for the metadata service");
            }
            Err(_) => {}
            done => return done,
        }
        tokio::time::sleep(backoff.pause()).await;
    }
}
