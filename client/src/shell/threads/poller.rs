//! Adaptive busy polling for an I/O thread. While requests and replies follow each other closely, the thread checks its
//! sockets instead of sleeping, because waking an idle CPU takes longer than handling a request.

use ashlar_types::{BusyPoll, Tick};
use std::cell::{Cell, RefCell};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

thread_local! {
    static HAS_WORKED: Cell<bool> = const { Cell::new(false) };
    static POLLER: RefCell<Option<Poller>> = const { RefCell::new(None) };
}

struct Poller {
    policy: Policy,
    started: Instant,
    /// Of the runtime's main future. While that is due, the runtime checks its sockets without blocking.
    main: Waker,
}

struct Policy {
    span_us: u64,
    history: BusyPoll,
    worked_at: Tick,
}

/// Turns polling on for this thread. The runtime's main future awaits it.
pub(super) async fn start(span: Duration) {
    let main = std::future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    POLLER.set((!span.is_zero()).then(|| Poller { policy: Policy::new(span), started: Instant::now(), main }));
}

/// A volume of this thread has taken a request or a reply. Timers and other chores are no reason to poll.
pub fn note_work() {
    HAS_WORKED.set(true);
}

/// Called when the runtime has no task to run.
pub(super) fn before_sleep() {
    POLLER.with_borrow_mut(|poller| {
        let Some(Poller { policy, started, main }) = poller else { return };
        let now = Tick(micros(started.elapsed()));
        if policy.should_poll(now, HAS_WORKED.take()) {
            // The guest or OSD that we wait for may need this CPU.
            std::thread::yield_now();
            let back = Tick(micros(started.elapsed()));
            policy.history.on_yielded(back, back - now);
            main.wake_by_ref();
        }
    });
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}

impl Policy {
    fn new(span: Duration) -> Policy {
        Policy { span_us: micros(span), history: BusyPoll::default(), worked_at: Tick(0) }
    }

    fn should_poll(&mut self, now: Tick, has_worked: bool) -> bool {
        if has_worked {
            self.history.on_news(now - self.worked_at);
            self.worked_at = now;
        }
        self.history.is_on(now) && now.0 - self.worked_at.0 < self.span_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_thread_polls_for_its_span_and_then_sleeps() {
        let mut policy = Policy::new(Duration::from_micros(50));
        let polled = [20, 40, 60, 80].map(|now| policy.should_poll(Tick(now), true));
        assert_eq!(polled, [false, false, false, true]);
        assert_eq!([129, 130, 5000].map(|now| policy.should_poll(Tick(now), false)), [true, false, false]);
    }

    #[test]
    fn a_thousand_requests_a_second_cause_no_polling() {
        let mut policy = Policy::new(Duration::from_micros(50));
        let mut requests_and_replies = (1..100).flat_map(|ms| [ms * 1000, ms * 1000 + 40]);
        assert!(!requests_and_replies.any(|now| policy.should_poll(Tick(now), true)));
    }
}
