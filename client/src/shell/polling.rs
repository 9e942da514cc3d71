//! Keeps an I/O thread awake for a while after each request and reply, because waking a sleeping CPU is slow.

use ashlar_spare_cores::SpareCores;
use ashlar_types::{BusyPoll, Tick};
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
        activity().await;
        let mut active_at = Instant::now();
        while look(&mut active_at, timeout).await {}
    }
}

/// Like [`run`], but only while requests and replies follow each other closely, and the host has spare cores.
pub(super) async fn run_adaptively(mut spare: SpareCores) {
    let (start, mut busy) = (Instant::now(), BusyPoll::default());
    let now = || Tick(u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX));
    let mut active_at = start;
    loop {
        activity().await;
        if !spare.has_spare(now()) {
            // The flag stays set meanwhile, so requests do not wake this task.
            tokio::time::sleep(Duration::from_micros(SpareCores::INTERVAL.0)).await;
            IS_ACTIVE.set(false);
            continue;
        }
        IS_ACTIVE.set(false);
        let slept = std::mem::replace(&mut active_at, Instant::now()).elapsed();
        busy.on_news(ashlar_types::Duration(u64::try_from(slept.as_micros()).unwrap_or(u64::MAX)));
        let mut looked_at = now();
        while busy.is_on(looked_at) && spare.has_spare(looked_at) {
            let before = active_at;
            if !look(&mut active_at, Duration::from_micros(BusyPoll::SPAN.0)).await {
                break;
            }
            let took = now() - looked_at;
            looked_at = looked_at + took;
            if active_at == before {
                busy.on_yielded(looked_at, took);
            } else {
                busy.on_news(ashlar_types::Duration::ZERO);
            }
        }
    }
}

async fn activity() {
    poll_fn(|cx| {
        if IS_ACTIVE.get() {
            return Poll::Ready(());
        }
        POLLER.set(Some(cx.waker().clone()));
        Poll::Pending
    })
    .await;
}

/// Polls once. Returns false if there has been no activity for `timeout`.
async fn look(active_at: &mut Instant, timeout: Duration) -> bool {
    // Tokio checks for I/O without blocking before it resumes a task that has yielded.
    tokio::task::yield_now().await;
    if IS_ACTIVE.replace(false) {
        *active_at = Instant::now();
    } else if active_at.elapsed() >= timeout {
        return false;
    } else {
        // The kernel tends to wake a guest or a local OSD on this CPU, where it would wait for the timeout.
        std::thread::yield_now();
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    const REQUESTS: u32 = 2000;

    /// Returns how often the poller ran during a burst of requests, and checks that it comes to rest afterwards.
    async fn turns_of_poller(count_runnable: fn() -> Option<usize>) -> u32 {
        let spare = SpareCores::new(8, count_runnable).expect("enough CPUs");
        let turns = Arc::new(AtomicU32::new(0));
        let counted = turns.clone();
        tokio::spawn(async move {
            let mut poller = pin!(run_adaptively(spare));
            poll_fn(|cx| {
                counted.fetch_add(1, Ordering::Relaxed);
                poller.as_mut().poll(cx)
            })
            .await;
        });
        let mut polled = 0;
        for _ in 0..REQUESTS {
            note_activity();
            let before = turns.load(Ordering::Relaxed);
            for _ in 0..4 {
                tokio::task::yield_now().await;
            }
            polled += u32::from(turns.load(Ordering::Relaxed) > before + 1);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        let at_rest = turns.load(Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert!(turns.load(Ordering::Relaxed) <= at_rest + 2, "an idle thread keeps polling");
        polled
    }

    #[tokio::test]
    async fn a_thread_polls_between_close_requests_if_the_host_has_spare_cores() {
        assert!(turns_of_poller(|| Some(2)).await > 0);
    }

    #[tokio::test]
    async fn a_thread_of_a_busy_host_does_not_poll() {
        assert_eq!(turns_of_poller(|| Some(5)).await, 0);
    }
}
