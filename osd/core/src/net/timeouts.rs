//! How long this OSD waits before it replaces a link (N7). A new link costs both sides a TLS handshake and the
//! repetition of all outstanding requests, so fixed timeouts would make busy OSDs busier.

use ashlar_types::{Duration, Tick};

/// How long a link may take to become ready before it is reopened.
pub(super) const LINK_SETUP_TIMEOUT: Duration = Duration::from_millis(1000);
/// How long a ready link may be silent after a request. Members reply to pings even if their disks hang (`peers.rs`).
pub(super) const LINK_SILENCE_TIMEOUT: Duration = Duration::from_millis(5000);
/// Shorter delays fit into both timeouts.
const DELAY_MIN: Duration = Duration::from_millis(500);
/// A link that swallows frames (N3) is replaced after 25 s at the latest.
const DELAY_MAX: Duration = Duration::from_millis(10_000);
const REMEMBERED_FOR: Duration = Duration::from_millis(30_000);

/// The longest recent delay of this OSD or of a reply to it. Both timeouts grow by twice as much.
#[derive(Debug, Default)]
pub(crate) struct LinkTimeouts {
    delay: Duration,
    until: Tick,
}

impl LinkTimeouts {
    pub(crate) fn observe(&mut self, delay: Duration, now: Tick) {
        let delay = delay.min(DELAY_MAX);
        if delay >= DELAY_MIN && (delay >= self.delay || self.until <= now) {
            *self = LinkTimeouts { delay, until: now + REMEMBERED_FOR };
        }
    }

    pub(super) fn setup_timeout(&self, now: Tick) -> Duration {
        self.lengthen(LINK_SETUP_TIMEOUT, now)
    }

    pub(crate) fn silence_timeout(&self, now: Tick) -> Duration {
        self.lengthen(LINK_SILENCE_TIMEOUT, now)
    }

    fn lengthen(&self, timeout: Duration, now: Tick) -> Duration {
        if now < self.until { Duration(timeout.0 + 2 * self.delay.0) } else { timeout }
    }
}
