//! A session's capability, and when it is renewed (docs/decisions/055-capabilities.md). It expires two rotations after
//! its key began to sign; the view tells of each.
//! A session whose capability is refused waits for a new one: its requests take longer and never fail for it.

use ashlar_types::capability::Capability;
use ashlar_types::{Duration, KeyNumber, SessionId, Tick};

/// Between two attempts while the capability is still valid.
const ASK_AGAIN: Duration = Duration::from_millis(5000);

#[derive(Debug)]
pub(super) struct Renewal {
    capability: Option<Capability>,
    /// That signs, by the view.
    current: Option<KeyNumber>,
    /// This session's wait after a rotation, so that not all sessions of the cluster ask at once.
    delay: Duration,
    ask_at: Tick,
    is_refused: bool,
}

impl Renewal {
    pub(super) fn new(capability: Option<Capability>, session: SessionId, spread: Duration) -> Renewal {
        // Fibonacci hashing: sessions are numbered one after the other.
        let delay = Duration(session.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) % spread.0.max(1));
        Renewal { capability, current: None, delay, ask_at: Tick(0), is_refused: false }
    }

    pub(super) fn capability(&self) -> Option<Capability> {
        self.capability
    }

    pub(super) fn on_view(&mut self, now: Tick, current: Option<KeyNumber>) {
        if std::mem::replace(&mut self.current, current) != current {
            self.ask_at = now + self.delay;
        }
    }

    pub(super) fn on_refused(&mut self) {
        self.is_refused = true;
    }

    pub(super) fn is_refused(&self) -> bool {
        self.is_refused
    }

    pub(super) fn on_asked(&mut self, now: Tick) {
        self.ask_at = now + ASK_AGAIN;
    }

    /// Returns whether open connections have to be told.
    pub(super) fn on_granted(&mut self, capability: Capability) -> bool {
        self.is_refused = false;
        self.capability.replace(capability).is_none_or(|old| old.session != capability.session)
    }

    /// From when on a new one is to be asked for.
    pub(super) fn due(&self) -> Option<Tick> {
        let held = self.capability.map(|capability| capability.session.key);
        let is_useless = self.current.is_some_and(|current| held.is_none_or(|held| held.is_expired_by(current)));
        if self.is_refused || is_useless { Some(Tick(0)) } else { (held < self.current).then_some(self.ask_at) }
    }
}
