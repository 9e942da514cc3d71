//! How handshakes share a thread with requests. A whole handshake takes as long as several requests, so it is spread over several
//! (docs/internals/gateway.md#nbd-handshakes).
//!
//! N1: one step of one handshake is made each time that the runtime has done its other work and looked at its sockets.
//! N2: while clients are at work, a step also waits for the next reply to one of them.
//! N3: it waits so until its patience is over, counted from its own coming: the waits of those before it don't add up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};

/// The shortest that the runtime's timers measure; they round it up to less than two.
pub(super) const STEP_PATIENCE: Duration = Duration::from_millis(1);
/// A connection is at work after so many batches of replies. Who connects for one request is not waited for.
const AT_WORK_BATCHES: u32 = 64;

#[derive(Debug, Default)]
pub(super) struct Turnstile {
    turn: Mutex<()>,
    /// Since a step last began to wait. Without handshakes it stays set, so that threads only read it.
    has_replied: AtomicBool,
    replied: Notify,
}

impl Turnstile {
    /// Before a step. Nobody waits for its own client or export in here.
    pub async fn pass(&self, patience: Duration) {
        let deadline = Instant::now() + patience;
        let _turn = self.turn.lock().await;
        tokio::task::yield_now().await;
        let replied = self.replied.notified();
        if Instant::now() < deadline && self.has_replied.swap(false, Ordering::Relaxed) {
            // If none comes, the next steps don't wait.
            let _ = timeout_at(deadline, replied).await;
        }
    }

    /// What one connection calls after each batch of replies.
    pub fn reply_counter(&self) -> impl FnMut() {
        let mut batches = 0;
        move || {
            if batches < AT_WORK_BATCHES {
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

    fn step(turnstile: &Arc<Turnstile>, patience: Duration) -> JoinHandle<()> {
        let turnstile = turnstile.clone();
        tokio::spawn(async move { turnstile.pass(patience).await })
    }

    /// When all have come as far as they can.
    async fn passed(steps: &[JoinHandle<()>]) -> usize {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        steps.iter().filter(|step| step.is_finished()).count()
    }

    fn at_work(turnstile: &Turnstile) -> impl FnMut() {
        let mut reply = turnstile.reply_counter();
        (0..=AT_WORK_BATCHES).for_each(|_| reply());
        reply
    }

    #[tokio::test]
    async fn beside_a_client_at_work_one_step_is_made_for_each_reply() {
        let turnstile = Arc::<Turnstile>::default();
        let mut reply = at_work(&turnstile);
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
        drop(at_work(&turnstile));
        // A step that is held up for longer than its patience has not waited for the client.
        for _ in 0..100 {
            turnstile.pass(STEP_PATIENCE).await;
        }
        assert_eq!(passed(&[step(&turnstile, FOR_EVER)]).await, 1);
    }

    #[tokio::test]
    async fn who_has_spent_its_patience_in_the_queue_waits_for_no_reply() {
        let turnstile = Arc::<Turnstile>::default();
        let (mut reply, patience) = (at_work(&turnstile), Duration::from_millis(20));
        let steps = [FOR_EVER, patience, patience].map(|patience| step(&turnstile, patience));
        assert_eq!(passed(&steps).await, 0);
        tokio::time::sleep(patience).await;
        reply();
        assert_eq!(passed(&steps).await, 3);
    }
}
