//! Switchover, failover, failback and the other procedures that an operator starts on a mirror
//! (docs/internals/mirroring.md#procedures).
//!
//! [`Stage`] is the state machine. It decides from this cluster's record alone, so the caller need not reach the peer,
//! and a repeated procedure continues where an interrupted one stopped. An operator's command names its first stage. A
//! [`Request`] names only the side that is to be the primary, and derives the stage from the record at each step.

mod refusal;
mod request;
mod selection;
mod stage;

pub use refusal::Refusal;
pub use request::{Request, RequestPolicy, Step, has_arrived, is_superseded};
pub use selection::select_for_failback;
pub use stage::{AfterSync, Failback, Next, Stage, is_lossless, is_peer_handing_over};

use ashlar_types::mirror::{Link, Mirror, PointId};

/// What a step is decided from. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub mirror: &'a Mirror,
    pub is_link_down: bool,
    /// The last recorded contact with the peer, or 0.
    pub reached_at: u64,
    pub now: u64,
    /// An unused id, for a demotion.
    pub new_point: PointId,
}

impl<'a> Facts<'a> {
    pub fn new(mirror: &'a Mirror, link: Option<&Link>, now: u64, new_point: PointId) -> Facts<'a> {
        let is_link_down = link.is_some_and(|link| link.trouble.is_some());
        Facts { mirror, is_link_down, reached_at: link.and_then(|link| link.reached_at).unwrap_or(0), now, new_point }
    }
}
