//! The stages of the procedures, and their transitions.

use super::{Facts, Refusal};
use ashlar_types::mirror::MirrorRole::{Demoted, Ended, Primary, Replica};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorState, PeerView, PointId, Resync};

/// A killed command must not cause a switchover much later, when the volumes happen to be detached.
const CLAIM_MS: u64 = 15_000;
/// Holds the term that a failback reached, so that the same command on the other site does not reverse it.
const FAILBACK_NOTE: &str = "failback";

/// `force` accepts the loss of writes in `Promote`, and a lost primary in `Disable`. Elsewhere it fences clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Waits for the peer to create a new replica. From `queued_at` on, it is enough that the peer knows the mirror.
    Accept {
        queued_at: Option<u64>,
        wait: bool,
    },
    FirstCopy,
    Sync(AfterSync),
    /// Waits for the replica to have the requested point, which is `None` until it has been taken.
    Deliver {
        point: Option<PointId>,
        then: AfterSync,
    },
    HandOver {
        force: bool,
    },
    AwaitPeerPromotion,
    Claim {
        is_sent: bool,
        is_failback: bool,
    },
    Demote {
        force: bool,
    },
    Promote {
        force: bool,
        point: Option<PointId>,
    },
    Resync(Resync),
    AwaitResync {
        claim: bool,
    },
    Failback(Failback),
    Disable {
        delete_replica: bool,
        force: bool,
    },
    AwaitRemoval,
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failback {
    pub force: bool,
    /// Whether this side takes the primary's role back after the resync.
    pub claim: bool,
}

/// A delivered point proves that both clusters and both directions of the link work, and that the record is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterSync {
    Stop,
    HandOver {
        force: bool,
    },
    /// Stops, unless the peer turns out to have been promoted.
    Failback(Failback),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Go(Stage),
    /// Sent on the condition that the record has not changed.
    Send(MirrorAction, Stage),
    Wait,
    Refuse(Refusal),
}

/// How a handover makes sure of the peer. Stopping the writers for a peer that has just died would leave no primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    /// The caller remembers its stage, but may be killed. It waits for a new point to arrive, and renews short claims.
    Attended,
    /// The caller remembers no stage, but survives restarts. It waits for a new contact, and claims once.
    Unattended { has_answered: bool, claim_ms: u64, claimed_until: Option<u64> },
}

impl Stage {
    /// The next step of an operator's command.
    pub fn next(self, facts: Facts) -> Next {
        self.next_under(Policy::Attended, facts)
    }

    pub(super) fn next_under(self, policy: Policy, facts: Facts) -> Next {
        let mirror = facts.mirror;
        let go_if = |is_met: bool, stage| if is_met { Next::Go(stage) } else { Next::Wait };
        match self {
            Stage::AwaitRemoval | Stage::Done => Next::Wait,
            Stage::Disable { delete_replica, force } => facts.disable(delete_replica, force),
            _ if mirror.role == Ended => Next::Refuse(Refusal::Disabled),
            Stage::Accept { queued_at, wait } => facts.accept(queued_at, wait),
            Stage::FirstCopy => go_if(mirror.common_point().is_some(), Stage::Done),
            Stage::Sync(then) => facts.sync(then),
            Stage::Deliver { point, then } => facts.deliver(point, then),
            Stage::HandOver { force } => facts.hand_over(policy, force),
            Stage::AwaitPeerPromotion => go_if(mirror.role == Replica, Stage::Done),
            Stage::Claim { is_sent, is_failback } => facts.claim(policy, is_sent, is_failback),
            Stage::Demote { force } if mirror.role == Primary => Next::Send(facts.demotion(false, force), Stage::Done),
            Stage::Demote { .. } => Next::Go(Stage::Done),
            Stage::Promote { force, point } => facts.promote(force, point),
            Stage::Resync(how) => facts.resync(how, false),
            Stage::AwaitResync { .. } if mirror.role != Replica => Next::Refuse(Refusal::PromotedMeanwhile),
            Stage::AwaitResync { claim } => go_if(
                mirror.resync.is_none(),
                if claim { Stage::Claim { is_sent: false, is_failback: true } } else { Stage::Done },
            ),
            Stage::Failback(how) => facts.failback(how),
        }
    }

    /// The action that takes back an unfinished stage.
    pub fn undo(self) -> Option<MirrorAction> {
        match self {
            Stage::Accept { .. } => Some(MirrorAction::Disable { delete_replica: false }),
            Stage::Claim { is_sent: true, .. } => Some(MirrorAction::Claim { until: 0 }),
            _ => None,
        }
    }
}

pub fn is_peer_handing_over(mirror: &Mirror) -> bool {
    mirror.peer_state().is_some_and(|peer| peer.role == Demoted { hand_over: true })
}

impl Facts<'_> {
    fn accept(self, queued_at: Option<u64>, wait: bool) -> Next {
        let accepted = Next::Go(if wait { Stage::FirstCopy } else { Stage::Done });
        let Some(peer) = self.mirror.peer_state() else { return Next::Wait };
        if peer.incoming_bytes.is_some() || !peer.points.is_empty() {
            return accepted;
        }
        match queued_at {
            _ if self.has_error() => Next::Refuse(Refusal::NotAccepted),
            Some(at) if at <= self.now => accepted,
            _ => Next::Wait,
        }
    }

    fn sync(self, then: AfterSync) -> Next {
        let mirror = self.mirror;
        self.broken().unwrap_or_else(|| match mirror.role {
            Primary => Next::Send(MirrorAction::Sync, Stage::Deliver { point: None, then }),
            Replica => Next::Refuse(Refusal::SyncOnReplica),
            _ if mirror.state() == MirrorState::HandedOver && then == AfterSync::Stop => Next::Go(Stage::Done),
            _ => Next::Wait,
        })
    }

    fn deliver(self, point: Option<PointId>, then: AfterSync) -> Next {
        let mirror = self.mirror;
        let position = |id: Option<PointId>| mirror.points.iter().position(|point| Some(point.id) == id);
        let wanted = position(point);
        // A point that is still being created can get a new id (M7). Any later point serves as well.
        if let Some(newest) = mirror.newest().filter(|_| wanted.is_none() && !mirror.wants_point) {
            return Next::Go(Stage::Deliver { point: Some(newest.id), then });
        }
        let has_arrived = wanted.is_some() && position(mirror.common_point().map(|point| point.id)) >= wanted;
        match then {
            _ if mirror.role != Primary => Next::Refuse(Refusal::DemotedMeanwhile),
            AfterSync::Failback(how) if self.broken().is_some() => Next::Go(Stage::Failback(how)),
            _ if !has_arrived || mirror.state() != MirrorState::Mirroring => self.broken().unwrap_or(Next::Wait),
            AfterSync::HandOver { .. } if self.is_link_down => Next::Wait,
            AfterSync::HandOver { force } => Next::Send(self.demotion(true, force), Stage::AwaitPeerPromotion),
            AfterSync::Stop | AfterSync::Failback(_) => Next::Go(Stage::Done),
        }
    }

    fn hand_over(self, policy: Policy, force: bool) -> Next {
        use MirrorState::{FirstCopy, HandedOver, HandingOver, Mirroring, WaitingForPeer};
        let (mirror, state) = (self.mirror, self.mirror.state());
        let demote = Next::Send(self.demotion(true, force), Stage::AwaitPeerPromotion);
        self.broken().unwrap_or_else(|| match (mirror.role, policy) {
            (Primary, Policy::Attended) => self.sync(AfterSync::HandOver { force }),
            (Primary, Policy::Unattended { has_answered, .. }) => match state {
                FirstCopy => Next::Refuse(Refusal::FirstCopyIncomplete),
                WaitingForPeer if mirror.points.is_empty() => Next::Refuse(Refusal::FirstCopyIncomplete),
                Mirroring if has_answered => demote,
                _ => Next::Wait,
            },
            (Demoted { hand_over: true }, _) => Next::Go(Stage::AwaitPeerPromotion),
            (Demoted { .. }, _) if self.is_link_down || mirror.peer_state().is_none() => Next::Wait,
            (Demoted { .. }, Policy::Unattended { .. }) if !matches!(state, HandingOver | HandedOver) => Next::Wait,
            (Demoted { .. }, _) => demote,
            _ if mirror.peer_state().is_some_and(|peer| peer.role == Primary) => Next::Go(Stage::Done),
            _ => Next::Refuse(Refusal::PeerDemoted),
        })
    }

    fn claim(self, policy: Policy, is_sent: bool, is_failback: bool) -> Next {
        use MirrorState::{HandedOver, HandingOver, Mirroring};
        let mirror = self.mirror;
        let is_following = matches!(mirror.state(), Mirroring | HandingOver | HandedOver);
        let send = |until| Next::Send(MirrorAction::Claim { until }, Stage::Claim { is_sent: true, is_failback });
        // The mirror daemon compares the expiry with its own clock, which may be ahead of the operator's host.
        let daemon_now = self.now.max(self.reached_at);
        self.broken().unwrap_or_else(|| match (mirror.role, policy) {
            (Primary, _) if is_failback => {
                let note = MirrorAction::Note { key: FAILBACK_NOTE.to_owned(), value: Some(mirror.term.to_string()) };
                Next::Send(note, Stage::Done)
            }
            (Primary, _) => Next::Go(Stage::Done),
            (Demoted { .. }, _) => Next::Refuse(Refusal::Demoted),
            (_, Policy::Unattended { has_answered, claim_ms, claimed_until }) => match claimed_until {
                Some(until) if self.now > until && mirror.state() == Mirroring => Next::Refuse(Refusal::ClaimExpired),
                // A claim that the peer may never see must not end the wait for a forced promotion.
                None if is_following && has_answered => send(self.now + claim_ms),
                _ => Next::Wait,
            },
            _ if is_peer_handing_over(mirror) => Next::Wait,
            _ if is_sent && self.has_peer_error() => Next::Refuse(Refusal::ClaimRefused),
            _ if !is_following || self.is_link_down || self.has_error() => Next::Wait,
            _ if is_sent && mirror.claim_until > daemon_now + CLAIM_MS / 2 => Next::Wait,
            _ => send(daemon_now + CLAIM_MS),
        })
    }

    fn promote(self, force: bool, point: Option<PointId>) -> Next {
        let mirror = self.mirror;
        match point.map_or(mirror.newest(), |id| mirror.point(id)) {
            _ if mirror.role == Primary && point.is_none() => Next::Go(Stage::Done),
            _ if mirror.role == Primary => Next::Refuse(Refusal::AlreadyPrimary),
            None => Next::Refuse(Refusal::NoPoint(point)),
            _ if force || is_lossless(mirror, point) => Next::Send(MirrorAction::Promote { force, point }, Stage::Done),
            _ => Next::Refuse(Refusal::WouldLoseWrites),
        }
    }

    fn resync(self, how: Resync, claim: bool) -> Next {
        let mirror = self.mirror;
        match &mirror.peer_view {
            _ if mirror.role == Primary => Next::Refuse(Refusal::ResyncOnPrimary),
            PeerView::Unknown => Next::Wait,
            // A full copy that is already running must not become a partial one.
            _ if mirror.resync == Some(how) || mirror.resync == Some(Resync::Full) => {
                Next::Go(Stage::AwaitResync { claim })
            }
            PeerView::Known(state) if state.role.is_source() => {
                Next::Send(MirrorAction::Resync(how), Stage::AwaitResync { claim })
            }
            _ => Next::Refuse(Refusal::PeerNotPrimary),
        }
    }

    fn failback(self, how: Failback) -> Next {
        let mirror = self.mirror;
        let other = match &mirror.peer_view {
            _ if self.is_link_down => return Next::Wait,
            PeerView::Unknown => return Next::Wait,
            PeerView::Missing => return Next::Refuse(Refusal::PeerLacksMirror),
            PeerView::Known(other) => other,
        };
        match (mirror.role, mirror.state()) {
            (Replica, _) if is_peers_own(mirror) => Next::Refuse(Refusal::NotTakenOver),
            (Replica, MirrorState::Diverged) => self.resync(Resync::Difference, how.claim),
            (Replica, _) => self.broken().unwrap_or(Next::Go(Stage::AwaitResync { claim: how.claim })),
            (Primary, MirrorState::Diverged | MirrorState::Resyncing) if other.role == Replica => {
                Next::Refuse(Refusal::PeerBehind)
            }
            // A site that has just returned still remembers the peer as its replica.
            (Primary, _) if other.role == Replica => self.sync(AfterSync::Failback(how)),
            _ if !other.role.is_source() => Next::Refuse(Refusal::PeerNotPrimary),
            _ if mirror.term > other.term => Next::Refuse(Refusal::TookOver),
            _ if mirror.term == other.term => Next::Refuse(Refusal::SameTerm),
            (Primary, _) => Next::Send(self.demotion(false, how.force), Stage::Failback(how)),
            _ => self.resync(Resync::Difference, how.claim),
        }
    }

    fn disable(self, delete_replica: bool, force: bool) -> Next {
        let mirror = self.mirror;
        let send = Next::Send(MirrorAction::Disable { delete_replica }, Stage::AwaitRemoval);
        match mirror.role {
            Ended if delete_replica => Next::Go(Stage::AwaitRemoval),
            Primary if delete_replica && self.broken().is_some() => Next::Refuse(Refusal::PeerMayHaveWrites),
            Primary | Ended => send,
            _ if delete_replica => Next::Refuse(Refusal::DeleteOnReplica),
            _ if force || mirror.peer_view == PeerView::Missing || mirror.state() == MirrorState::Ending => send,
            _ => Next::Refuse(Refusal::DisableOnReplica),
        }
    }

    fn broken(self) -> Option<Next> {
        is_broken(self.mirror).then_some(Next::Refuse(Refusal::Broken))
    }

    fn has_error(self) -> bool {
        self.mirror.trouble.is_some() || self.has_peer_error()
    }

    fn has_peer_error(self) -> bool {
        self.mirror.peer_state().is_some_and(|peer| peer.trouble.is_some())
    }

    fn demotion(self, hand_over: bool, force: bool) -> MirrorAction {
        MirrorAction::Demote { point: self.new_point, hand_over, force }
    }
}

/// Whether the mirror carries no data until an operator acts.
pub(super) fn is_broken(mirror: &Mirror) -> bool {
    use MirrorState::{Diverged, Ending, NoPrimary, Orphaned, SplitBrain};
    matches!(mirror.state(), SplitBrain | Diverged | NoPrimary | Orphaned | Ending)
}

/// Whether the peer is the primary because it enabled the mirror or failed back.
pub(super) fn is_peers_own(mirror: &Mirror) -> bool {
    let has_failed_back = mirror.settings.notes.get(FAILBACK_NOTE) == Some(&mirror.term.to_string());
    mirror.role == Replica && (mirror.term <= 1 || has_failed_back)
}

/// Whether a promotion keeps every acknowledged write (M5).
pub fn is_lossless(mirror: &Mirror, point: Option<PointId>) -> bool {
    mirror.role == Replica
        && mirror.state() == MirrorState::HandedOver
        && point.is_none_or(|id| mirror.point(id) == mirror.newest())
}
