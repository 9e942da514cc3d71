//! Measures how late the network's thread is. The node's thread may be punctual while nothing reaches it, and must not
//! take that for the silence of others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Pulse {
    began: Instant,
    /// When the next beat is due, in microseconds since `began`.
    due: AtomicU64,
}

impl Pulse {
    /// Beats on the current runtime for as long as the result lives.
    pub(crate) fn start() -> Arc<Pulse> {
        let pulse = Arc::new(Pulse { began: Instant::now(), due: AtomicU64::new(u64::MAX) });
        let weak = Arc::downgrade(&pulse);
        tokio::spawn(async move {
            while let Some(pulse) = weak.upgrade() {
                pulse.due.store((pulse.began.elapsed() + PERIOD).as_micros() as u64, Relaxed);
                tokio::time::sleep(PERIOD).await;
            }
        });
        pulse
    }

    /// How long the next beat is overdue, if that is more than a period.
    pub(crate) fn delay(&self) -> Option<ashlar_types::Duration> {
        let delay = self.began.elapsed().saturating_sub(Duration::from_micros(self.due.load(Relaxed)));
        (delay > PERIOD).then(|| ashlar_types::Duration::from_micros(delay.as_micros() as u64))
    }
}
