//! Bugs that test the simulator. They are in its own shell and disks, so the product has no switch for them.

use crate::report::Check;
use ashlar_types::mirror::{Mirror, MirrorList, MirrorRole, PeerView, Traffic};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Plant {
    /// A worker commits what it has when the link breaks.
    PartialDifference,
    /// A source deletes the base as soon as the replica starts to receive the next point.
    BaseDroppedEarly,
    /// The layer of a deleted point is dropped before it has been merged.
    BaseNotMerged,
    /// A former primary applies a difference on top of its diverged writes.
    FailbackOverDiverged,
    /// A diverged replica resyncs without an operator.
    UnaskedResync,
    /// The cursor includes writes that are not yet durable.
    CursorAhead,
    /// OSDs accept the writes of a replaced worker.
    UnfencedWorker,
    /// A replica assumes that its source is idle.
    AssumedIdle,
    /// A site that was rolled back keeps the ids of its unsettled points.
    ReusedPointId,
    /// A source does not send the blocks that a revert has undone.
    RevertIgnored,
    /// A failback demotes the side that took over.
    FailbackOnSurvivor,
    /// A repeated failback forces the promotion of a returned site that has not diverged, but has not caught up either.
    OldDataPromoted,
    /// A step of the wall clock counts towards the end of a lock.
    LockFollowsClock,
    /// A volume that is being imported is sent without the blocks that only its source has.
    SourceSkipped,
}

impl Plant {
    /// The check that must find it.
    pub fn check(self) -> Check {
        match self {
            Plant::BaseDroppedEarly => Check::OnlyDifferences,
            Plant::UnaskedResync => Check::LostWrite,
            Plant::AssumedIdle => Check::CurrentAt,
            Plant::FailbackOnSurvivor | Plant::OldDataPromoted => Check::Consent,
            Plant::LockFollowsClock => Check::Locked,
            _ => Check::Contents,
        }
    }

    /// Falsifies the record from which a procedure decides.
    pub fn mislead(self, mirror: &mut Mirror) {
        match (self, &mut mirror.peer_view) {
            (Plant::FailbackOnSurvivor, PeerView::Known(peer)) => std::mem::swap(&mut mirror.term, &mut peer.term),
            (Plant::OldDataPromoted, _) => mirror.last_transfer = Some(Traffic::default()),
            _ => {}
        }
    }

    /// Falsifies the peer's complete list, so that the real driver and state machine take the wrong step.
    pub fn falsify(self, list: &mut MirrorList, own: &[Mirror]) {
        if self == Plant::AssumedIdle {
            list.changed.clear();
        }
        for other in &mut list.mirrors {
            let replica = own.iter().find(|own| own.id == other.id && own.role == MirrorRole::Replica);
            match (self, replica.and_then(Mirror::newest)) {
                (Plant::BaseDroppedEarly, _) => other.points.extend(other.incoming.take().map(|new| new.point)),
                (Plant::FailbackOverDiverged, Some(newest)) if other.point(newest.id).is_none() => {
                    other.points.insert(0, newest.clone());
                }
                _ => {}
            }
        }
        list.digest = MirrorList::digest_of(&list.mirrors);
    }
}
