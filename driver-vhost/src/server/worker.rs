//! The task that serves some of a connection's queues on one thread. Workers share no lock while they serve requests.

use super::session::{Phase, Session};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use tokio::runtime::Handle;

pub struct Worker {
    pub runtime: Handle,
    session: Mutex<Session>,
    /// Notified after a turn in which a queue was being stopped, and when the phase changes.
    turned: Condvar,
}

impl Worker {
    pub fn new(runtime: Handle, session: Session) -> Worker {
        Worker { runtime, session: Mutex::new(session), turned: Condvar::new() }
    }

    pub fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn wait_while(&self, must_wait: impl FnMut(&mut Session) -> bool) -> MutexGuard<'_, Session> {
        self.turned.wait_while(self.session(), must_wait).unwrap_or_else(PoisonError::into_inner)
    }

    pub fn enter(&self, phase: Phase) {
        self.session().enter(phase);
        self.turned.notify_all();
    }

    /// Returns when the session has stopped serving, and has no request at the device.
    pub async fn run(&self) {
        loop {
            let is_over = std::future::poll_fn(|cx| {
                let mut session = self.session();
                let has_more = session.turn(cx);
                if session.is_stopping() {
                    self.turned.notify_all();
                }
                let is_over = session.phase() != Phase::Serving && session.flight.is_empty();
                if is_over || has_more { Poll::Ready(is_over) } else { Poll::Pending }
            });
            if is_over.await {
                return;
            }
            tokio::task::yield_now().await;
        }
    }
}
