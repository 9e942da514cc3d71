//! Interleaves handshakes with the requests on their thread. A handshake takes as long as several requests, so it runs
//! in steps (docs/internals/gateway.md#nbd-handshakes).
//!
//! N1: one step of one handshake runs each time that the runtime has done its other work and polled its sockets.
//! N2: while clients are active, a step also waits for the next reply to one of them.
//! N3: the timeout of that wait starts when the step is queued, so the waits of earlier steps do not add up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};

/// The resolution of the runtime's timers, which round it up to less than 2 ms.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_millis(1);
/// A connection is active after this many batches of replies, so a client with a single request delays no step.
const ACTIVE_BATCHES: u32 = 64;

#[derive(Debug, Default)]
pub(super) struct Turnstile {
    turn: Mutex<()>,
    /// Cleared when a step begins to wait. Without handshakes it stays set, so that threads only read it.
    has_replied: AtomicBool,
    replied: Notify,
}

impl Turnstile {
    /// Waits for the turn of a step. The turn is not held while the step waits for its client or export.
    pub async fn pass(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        let _turn = self.turn.lock().await;
        tokio::task::yield_now().await;
        let replied = self.replied.notified();
        if Instant::now() < deadline && self.has_replied.swap(false, Ordering::Relaxed) {
            // If none comes, the next steps don't wait.
            let _ = timeout_at(deadline, replied).await;
        }
    }

    /// Returns the callback that one connection calls after each batch of replies.
    pub fn reply_counter(&self) -> impl FnMut() {
        let mut batches = 0;
        move || {
            if batches < ACTIVE_BATCHES {
                batches += 1;
            } else if !self.has_replied.load(Ordering::Relaxed) {
                self.has_replied.store(true, Ordering::Relaxed);
                self.replied.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::task::JoinHandle;

    const FOR_EVER: Duration = Duration::from_secs(3600);

    fn step(turnstile: &Arc<Turnstile>, timeout: Duration) -> JoinHandle<()> {
        let turnstile = turnstile.clone();
        tokio::spawn(async move { turnstile.pass(timeout).await })
    }

    /// Counts the finished steps once none can make progress.
    async fn passed(steps: &[JoinHandle<()>]) -> usize {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        steps.iter().filter(|step| step.is_finished()).count()
    }

    fn active_client(turnstile: &Turnstile) -> impl FnMut() {
        let mut reply = turnstile.reply_counter();
        (0..=ACTIVE_BATCHES).for_each(|_| reply());
        reply
    }

    #[tokio::test]
    async fn beside_an_active_client_one_step_runs_for_each_reply() {
        let turnstile = Arc::<Turnstile>::default();
        let mut reply = active_client(&turnstile);
        let steps = [(); 3].map(|()| step(&turnstile, FOR_EVER));
        for replies in 0..=3 {
            assert_eq!(passed(&steps).await, replies);
            reply();
        }
    }

    #[tokio::test]
    async fn clients_that_have_had_few_replies_are_not_waited_for() {
        let turnstile = Arc::<Turnstile>::default();
        (0..1000).for_each(|_| turnstile.reply_counter()());
        assert_eq!(passed(&[step(&turnstile, FOR_EVER)]).await, 1);
    }

    #[tokio::test]
    async fn a_client_that_has_stopped_is_waited_for_once() {
        let turnstile = Arc::<Turnstile>::default();
        drop(active_client(&turnstile));
        // A step that is held up for longer than its timeout has not waited for the client.
        for _ in 0..100 {
            turnstile.pass(STEP_TIMEOUT).await;
        }
        assert_eq!(passed(&[step(&turnstile, FOR_EVER)]).await, 1);
    }

    #[tokio::test]
    async fn a_step_that_timed_out_in_the_queue_waits_for_no_reply() {
        let turnstile = Arc::<Turnstile>::default();
        let (mut reply, timeout) = (active_client(&turnstile), Duration::from_millis(20));
        let steps = [FOR_EVER, timeout, timeout].map(|timeout| step(&turnstile, timeout));
        assert_eq!(passed(&steps).await, 0);
        tokio::time::sleep(timeout).await;
        reply();
        assert_eq!(passed(&steps).await, 3);
    }
}
