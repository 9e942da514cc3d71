//! Keeps an I/O thread awake for a while after each request and reply, because waking a sleeping CPU is slow.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

thread_local! {
    static IS_ACTIVE: Cell<bool> = const { Cell::new(false) };
    /// Set while the thread's poller waits for activity.
    static POLLER: Cell<Option<Waker>> = const { Cell::new(None) };
}

/// Starts or extends the current thread's polling. It has no effect on a thread that does not [`run`] a poller.
#[inline]
pub(super) fn note_activity() {
    if !IS_ACTIVE.replace(true)
        && let Ok(Some(poller)) = POLLER.try_with(Cell::take)
    {
        poller.wake();
    }
}

/// Polls the sockets of a single-threaded runtime until `timeout` after the last activity. It never returns.
pub(super) async fn run(timeout: Duration) {
    loop {
        poll_fn(|cx| {
            if IS_ACTIVE.get() {
                return Poll::Ready(());
            }
            POLLER.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
        let mut active_at = Instant::now();
        loop {
            // Tokio checks for I/O without blocking before it resumes a task that has yielded.
            tokio::task::yield_now().await;
            if IS_ACTIVE.replace(false) {
                active_at = Instant::now();
            } else if active_at.elapsed() >= timeout {
                break;
            } else {
                // The kernel tends to wake a guest or a local OSD on this CPU, where it would wait for the timeout.
                std::thread::yield_now();
            }
        }
    }
}
