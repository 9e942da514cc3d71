//! R28: a client that has asked for a clone's extents reads its unwritten blocks from the base for a while, without
//! asking. A barrier that can let another writer in waits for the end of that lease.

use ashlar_types::lineage::StackRecord;
use ashlar_types::view::Barrier;
use ashlar_types::{AttachmentId, Duration, Generation, LayerId, StackRevision, Tick, VolumeId};
use ashlar_wire::{IoRequest, MAP_LEASE};
use std::collections::BTreeMap;

/// The lease by the primary's clock, with the margin of R5.
const GRANT: Duration = Duration(MAP_LEASE.0 * 6 / 5);

#[derive(Clone, Copy, Debug)]
struct Lease {
    until: Tick,
    stack: StackRevision,
    top: LayerId,
}

#[derive(Debug, Default)]
pub(in crate::pg) struct MapLeases {
    granted: BTreeMap<(VolumeId, AttachmentId, Generation), Lease>,
    /// The leases that an earlier primary may have granted have ended by then.
    inherited_until: Tick,
}

impl MapLeases {
    pub(in crate::pg) fn on_activated(&mut self, now: Tick) {
        self.inherited_until = now + GRANT;
    }

    pub(in crate::pg) fn grant(&mut self, request: &IoRequest, now: Tick) {
        let lease = Lease { until: now + GRANT, stack: request.stack_revision, top: request.chunk.layer };
        if self.granted.insert((request.volume, request.attachment, request.generation), lease).is_none() {
            self.granted.retain(|_, lease| now < lease.until);
        }
    }

    /// Until when a barrier has to wait.
    pub(super) fn end_for(&self, barrier: &Barrier) -> Tick {
        let (volume, floor) = (barrier.volume, &barrier.floor);
        let record = || floor.lineage.as_ref().and_then(StackRecord::decode);
        // A new stack may be that of a cutover, after which another pool admits the writers. A snapshot and the end of
        // a flatten are known not to be, and must not pause the guest.
        let may_leave = |lease: &Lease| match floor.stack_revision.0.saturating_sub(lease.stack.0) {
            0 => false,
            1 => record().is_none_or(|record| record.is_clone && record.top == lease.top),
            _ => true,
        };
        let leases = self.granted.range((volume, AttachmentId(0), Generation(0))..);
        let ends = (leases.take_while(|((of, ..), _)| *of == volume))
            .filter(|((_, attachment, generation), lease)| floor.fences(*attachment, *generation) || may_leave(lease))
            .map(|(_, lease)| lease.until);
        ends.fold(self.inherited_until, Tick::max)
    }
}
