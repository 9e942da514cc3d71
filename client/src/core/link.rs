//! The state of the connection to one OSD, which is dialled on demand, starts with a hello, and is watched for silence.

use super::limits::Backoff;
use super::stacks::SentStacks;
use ashlar_types::{BootId, OpNumber, Tick};

#[derive(Debug)]
pub(super) struct Link {
    pub(super) state: LinkState,
    /// The process that was dialled, as the view knew it. While `Up`, the one that answered.
    pub(super) boot: BootId,
    pub(super) address: String,
    /// When the last message from the OSD arrived.
    pub(super) heard_at: Tick,
    pub(super) backoff: Backoff,
    /// How many attempts have timed out since the OSD last answered a hello.
    pub(super) timeouts: u32,
    pub(super) sent_stacks: SentStacks,
    pub(super) copies: Copies,
}

/// Whether the copies of staged writes arrive. Messages keep their order, so watching one at a time is enough.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Copies {
    #[default]
    Arrived,
    AwaitReceipt {
        number: OpNumber,
        since: Tick,
    },
    /// The receipt is late, which may also mean a slow disk or a refused write.
    AwaitProbe {
        since: Tick,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkState {
    /// The OSD is not dialled again until `not_before`.
    Closed {
        not_before: Tick,
    },
    /// Awaits `LinkUp`.
    Dialing {
        deadline: Tick,
    },
    /// Awaits the answer to `Hello`.
    Greeting {
        deadline: Tick,
    },
    /// Awaits the return of a probe, because the previous connection has fallen silent.
    Probing {
        deadline: Tick,
    },
    Up,
}

impl Default for Link {
    fn default() -> Link {
        let state = LinkState::Closed { not_before: Tick(0) };
        let (backoff, timeouts, sent_stacks, copies) = Default::default();
        Link {
            state,
            boot: BootId(0),
            address: String::new(),
            heard_at: Tick(0),
            backoff,
            timeouts,
            sent_stacks,
            copies,
        }
    }
}
