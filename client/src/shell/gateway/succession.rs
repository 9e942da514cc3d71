//! A process that replaces a gateway's process can continue its sessions under the same boot id. That needs no barrier,
//! because nothing of the predecessor is in flight, and no op number is used twice (G2).

use super::{Gateway, Slot};
use crate::core::SessionProgress;
use ashlar_types::{DiskName, SessionId};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A session, and the numbers that it has reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedSession {
    pub name: DiskName,
    pub session: SessionId,
    pub next_number: u64,
    pub next_connection: u64,
}

impl Gateway {
    /// Closes all volumes at once, and returns every session that this boot id has used. `None` means that a request or
    /// a shrink was cut off: the successor must then have a new boot id, which fences this process.
    pub async fn hand_over(&self) -> Option<Vec<ClosedSession>> {
        self.shutdown_within(Duration::ZERO).await;
        if self.unfinished_shrinks().load(Ordering::Acquire) > 0 {
            return None;
        }
        let mut sessions = Vec::new();
        for (name, slot) in self.inner.slots().iter() {
            let state = slot.lock();
            if state.is_cut_off || state.volume.is_some() {
                return None;
            }
            if let Some((session, SessionProgress { next_number, next_connection })) = state.last_session {
                sessions.push(ClosedSession { name: name.clone(), session, next_number, next_connection });
            }
        }
        Some(sessions)
    }

    /// Continues the sessions from [`Gateway::hand_over`]. This gateway must have the predecessor's boot id and must not
    /// have opened a volume. No other process may get the same sessions.
    pub fn take_over(&self, sessions: Vec<ClosedSession>) {
        let mut slots = self.inner.slots();
        assert!(slots.is_empty(), "G2: sessions are taken over before any is opened");
        for ClosedSession { name, session, next_number, next_connection } in sessions {
            let slot = Arc::new(Slot::default());
            slot.lock().last_session = Some((session, SessionProgress { next_number, next_connection }));
            slots.insert(name, slot);
        }
    }

    pub(in crate::shell) fn unfinished_shrinks(&self) -> &AtomicUsize {
        &self.inner.unfinished_shrinks
    }
}
