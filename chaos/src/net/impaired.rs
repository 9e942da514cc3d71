//! Links that carry data badly in one direction, for some time. Connections are still made. Calls to the metadata
//! service are not affected, since they are short and use small packets.

use super::ProcId;
use crate::clock::{Instant, SECOND};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// A longer frame blocks its connection, with all that follows it. TCP repeats it for many minutes, so neither end
    /// hears of an error.
    DropsAbove { bytes: usize },
    /// The frames of all connections pass one after the other, at this rate.
    Slow { bytes_per_second: u64 },
}

#[derive(Debug)]
struct Link {
    impairment: Impairment,
    until: Instant,
    /// When a slow link has sent all that it was given.
    idle_at: Instant,
}

/// By sender and receiver.
#[derive(Debug, Default)]
pub(super) struct Links(BTreeMap<(ProcId, ProcId), Link>);

impl Links {
    pub(super) fn set(&mut self, ends: (ProcId, ProcId), impairment: Impairment, until: Instant) {
        self.0.insert(ends, Link { impairment, until, idle_at: 0 });
    }

    /// Returns when the last of these bytes has left the sender.
    pub(super) fn transmit(&mut self, now: Instant, ends: (ProcId, ProcId), bytes: usize) -> Instant {
        let Some(link) = self.0.get_mut(&ends).filter(|link| now < link.until) else { return now };
        let Impairment::Slow { bytes_per_second } = link.impairment else { return now };
        link.idle_at = (link.idle_at.max(now) + bytes as u64 * SECOND / bytes_per_second).min(link.until);
        link.idle_at
    }

    /// Returns until when a frame of this length is dropped, if it is.
    pub(super) fn drops_until(&self, now: Instant, ends: (ProcId, ProcId), length: usize) -> Option<Instant> {
        let link = self.0.get(&ends).filter(|link| now < link.until)?;
        matches!(link.impairment, Impairment::DropsAbove { bytes } if length > bytes).then_some(link.until)
    }
}
