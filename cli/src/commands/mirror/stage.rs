//! The stages of the commands that change a mirror, without I/O.
//!
//! A stage decides from this cluster's record alone, so the operator's host need not reach the peer, and a repeated
//! command continues where an interrupted one stopped.

#[cfg(test)]
mod tests;

use super::advice;
use crate::commands::mirrored::point_of;
use ashlar_types::mirror::MirrorRole::{Demoted, Ended, Primary, Replica};
use ashlar_types::mirror::{Link, Mirror, MirrorAction, MirrorState, PeerView, PointId, Resync};

/// A killed command must not cause a switchover much later, when the volumes happen to be detached.
const CLAIM_MS: u64 = 15_000;
/// Holds the term that a failback reached, so that the same command on the other site does not reverse it.
const FAILBACK_NOTE: &str = "failback";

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
    Refuse(String),
    /// A refusal that news from the peer could still lift.
    Doubt(String),
}

#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub mirror: &'a Mirror,
    pub link: Option<&'a Link>,
    pub now: u64,
    /// An unused id, for a demotion.
    pub new_point: PointId,
}

impl Stage {
    pub fn next(self, facts: Facts) -> Next {
        let mirror = facts.mirror;
        let go_if = |is_met: bool, stage| if is_met { Next::Go(stage) } else { Next::Wait };
        match self {
            Stage::AwaitRemoval | Stage::Done => Next::Wait,
            Stage::Disable { delete_replica, force } => facts.disable(delete_replica, force),
            _ if mirror.role == Ended => Next::Refuse("it has been disabled".to_owned()),
            Stage::Accept { queued_at, wait } => facts.accept(queued_at, wait),
            Stage::FirstCopy => go_if(mirror.common_point().is_some(), Stage::Done),
            Stage::Sync(then) => facts.sync(then),
            Stage::Deliver { point, then } => facts.deliver(point, then),
            Stage::HandOver { force } => facts.hand_over(force),
            Stage::AwaitPeerPromotion => go_if(mirror.role == Replica, Stage::Done),
            Stage::Claim { is_sent, is_failback } => facts.claim(is_sent, is_failback),
            Stage::Demote { force } if mirror.role == Primary => Next::Send(facts.demotion(false, force), Stage::Done),
            Stage::Demote { .. } => Next::Go(Stage::Done),
            Stage::Promote { force, point } => facts.promote(force, point),
            Stage::Resync(how) => facts.resync(how, false),
            Stage::AwaitResync { .. } if mirror.role != Replica => Next::Refuse("this side was promoted".to_owned()),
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

    /// What remains when the command stops waiting in this stage.
    pub fn aftermath(self, mirror: &Mirror) -> &'static str {
        const HANDOVER: &str = "the old primary is demoted, and the switchover continues in the background";
        match self {
            Stage::Accept { .. } => "the mirror was not created",
            Stage::FirstCopy => "the first copy continues in the background",
            Stage::AwaitResync { .. } => "the resync continues in the background",
            Stage::AwaitRemoval => "the volumes here are released, and the request to delete the replica stays",
            Stage::AwaitPeerPromotion => HANDOVER,
            Stage::Claim { .. } if is_peer_handing_over(mirror) => HANDOVER,
            Stage::Claim { is_sent: true, .. } => {
                "the request was withdrawn; check both roles with `ashlar mirror status`"
            }
            _ if mirror.role == Primary => "this side is still the primary",
            _ => "this side is not the primary",
        }
    }
}

fn is_peer_handing_over(mirror: &Mirror) -> bool {
    mirror.peer_state().is_some_and(|peer| peer.role == Demoted { hand_over: true })
}

impl Facts<'_> {
    fn accept(self, queued_at: Option<u64>, wait: bool) -> Next {
        let accepted = Next::Go(if wait { Stage::FirstCopy } else { Stage::Done });
        let Some(peer) = self.mirror.peer_state() else { return Next::Wait };
        if peer.incoming_bytes.is_some() || !peer.points.is_empty() {
            return accepted;
        }
        match advice::trouble(self.mirror, None) {
            Some(trouble) => Next::Refuse(trouble),
            None if queued_at.is_some_and(|at| at <= self.now) => accepted,
            None => Next::Wait,
        }
    }

    fn sync(self, then: AfterSync) -> Next {
        let mirror = self.mirror;
        self.broken().unwrap_or_else(|| match mirror.role {
            Primary => Next::Send(MirrorAction::Sync, Stage::Deliver { point: None, then }),
            Replica => Next::Refuse(format!("this side is the replica; run the command on {}", mirror.peer)),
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
            _ if mirror.role != Primary => Next::Refuse("another command has demoted this side".to_owned()),
            AfterSync::Failback(how) if self.broken().is_some() => Next::Go(Stage::Failback(how)),
            _ if !has_arrived || mirror.state() != MirrorState::Mirroring => self.broken().unwrap_or(Next::Wait),
            AfterSync::HandOver { .. } if self.is_link_down() => Next::Wait,
            AfterSync::HandOver { force } => Next::Send(self.demotion(true, force), Stage::AwaitPeerPromotion),
            AfterSync::Stop | AfterSync::Failback(_) => Next::Go(Stage::Done),
        }
    }

    fn hand_over(self, force: bool) -> Next {
        self.broken().unwrap_or_else(|| match self.mirror.role {
            Primary => self.sync(AfterSync::HandOver { force }),
            Demoted { hand_over: true } => Next::Go(Stage::AwaitPeerPromotion),
            Demoted { .. } if self.is_link_down() || self.mirror.peer_state().is_none() => Next::Wait,
            Demoted { .. } => Next::Send(self.demotion(true, force), Stage::AwaitPeerPromotion),
            _ if self.mirror.peer_state().is_some_and(|peer| peer.role == Primary) => Next::Go(Stage::Done),
            _ => Next::Doubt(format!("{} is demoted; switch over to this side first", self.mirror.peer)),
        })
    }

    fn claim(self, is_sent: bool, is_failback: bool) -> Next {
        use MirrorState::{HandedOver, HandingOver, Mirroring};
        let (mirror, peer) = (self.mirror, &self.mirror.peer);
        // The API compares the expiry with its own clock, which may be ahead of this host's.
        let now = self.now.max(self.link.and_then(|link| link.reached_at).unwrap_or(0));
        let is_ready = matches!(mirror.state(), Mirroring | HandingOver | HandedOver)
            && advice::trouble(mirror, self.link).is_none();
        let refusal = mirror.peer_state().and_then(|peer| peer.trouble.as_ref()).filter(|_| is_sent);
        self.broken().unwrap_or_else(|| match (mirror.role, refusal) {
            (Primary, _) if is_failback => {
                let note = MirrorAction::Note { key: FAILBACK_NOTE.to_owned(), value: Some(mirror.term.to_string()) };
                Next::Send(note, Stage::Done)
            }
            (Primary, _) => Next::Go(Stage::Done),
            (Demoted { .. }, _) => Next::Doubt(format!("this side is demoted; switch over to {peer} first")),
            _ if is_peer_handing_over(mirror) => Next::Wait,
            (_, Some(refusal)) => Next::Refuse(format!("{peer} cannot hand over: {refusal}")),
            _ if !is_ready || (is_sent && mirror.claim_until > now + CLAIM_MS / 2) => Next::Wait,
            _ => Next::Send(MirrorAction::Claim { until: now + CLAIM_MS }, Stage::Claim { is_sent: true, is_failback }),
        })
    }

    fn promote(self, force: bool, point: Option<PointId>) -> Next {
        let mirror = self.mirror;
        match point_of(mirror, point) {
            _ if mirror.role == Primary && point.is_none() => Next::Go(Stage::Done),
            _ if mirror.role == Primary => Next::Refuse("this side is already the primary".to_owned()),
            Err(why) => Next::Refuse(why),
            _ if force || is_lossless(mirror, point) => Next::Send(MirrorAction::Promote { force, point }, Stage::Done),
            _ => Next::Doubt(format!(
                "writes could be lost; use `ashlar mirror switchover` if {} is up, or accept the loss with --force",
                mirror.peer
            )),
        }
    }

    fn resync(self, how: Resync, claim: bool) -> Next {
        let (mirror, Mirror { name, peer, .. }) = (self.mirror, self.mirror);
        match &mirror.peer_view {
            _ if mirror.role == Primary => Next::Refuse(format!(
                "this side is the primary; to replace its data with that of {peer}, run `ashlar mirror demote {name}` first"
            )),
            PeerView::Unknown => Next::Wait,
            // A full copy that is already running must not become a partial one.
            _ if mirror.resync == Some(how) || mirror.resync == Some(Resync::Full) => {
                Next::Go(Stage::AwaitResync { claim })
            }
            PeerView::Known(state) if state.role.is_source() => {
                Next::Send(MirrorAction::Resync(how), Stage::AwaitResync { claim })
            }
            _ => Next::Doubt(format!("{peer} is not the primary")),
        }
    }

    fn failback(self, how: Failback) -> Next {
        let (mirror, Mirror { name, peer, .. }) = (self.mirror, self.mirror);
        let wrong_site = |why: String| Next::Doubt(format!("{why}; run the failback on {peer}"));
        let other = match &mirror.peer_view {
            _ if self.is_link_down() => return Next::Wait,
            PeerView::Unknown => return Next::Wait,
            PeerView::Missing => return Next::Doubt(format!("{peer} does not have the mirror")),
            PeerView::Known(other) => other,
        };
        match (mirror.role, mirror.state()) {
            (Replica, _) if is_peers_own(mirror) => Next::Refuse(format!(
                "{peer} has not taken over from this side; to swap the roles, use `ashlar mirror switchover {name}`"
            )),
            (Replica, MirrorState::Diverged) => self.resync(Resync::Difference, how.claim),
            (Replica, _) => self.broken().unwrap_or(Next::Go(Stage::AwaitResync { claim: how.claim })),
            (Primary, MirrorState::Diverged | MirrorState::Resyncing) if other.role == Replica => {
                wrong_site(format!("this side is the primary, and {peer} is behind"))
            }
            // A site that has just returned still remembers the peer as its replica.
            (Primary, _) if other.role == Replica => self.sync(AfterSync::Failback(how)),
            _ if !other.role.is_source() => Next::Doubt(format!("{peer} is not the primary")),
            _ if mirror.term > other.term => wrong_site(format!("this side took over from {peer}")),
            _ if mirror.term == other.term => Next::Doubt(advice::choose_a_side(name)),
            (Primary, _) => Next::Send(self.demotion(false, how.force), Stage::Failback(how)),
            _ => self.resync(Resync::Difference, how.claim),
        }
    }

    fn disable(self, delete_replica: bool, force: bool) -> Next {
        let (mirror, peer) = (self.mirror, &self.mirror.peer);
        let send = Next::Send(MirrorAction::Disable { delete_replica }, Stage::AwaitRemoval);
        match mirror.role {
            Ended if delete_replica => Next::Go(Stage::AwaitRemoval),
            Primary if delete_replica && self.broken().is_some() => {
                Next::Doubt(format!("{peer} may have writes that this side lacks; omit --delete-replica"))
            }
            Primary | Ended => send,
            _ if delete_replica => Next::Refuse("--delete-replica works only on the primary".to_owned()),
            _ if force || mirror.peer_view == PeerView::Missing || mirror.state() == MirrorState::Ending => send,
            _ => Next::Doubt(format!(
                "this side is not the primary; disable the mirror on {peer} first, or use --force if {peer} is lost"
            )),
        }
    }

    /// Refuses a mirror that carries no data until an operator acts.
    fn broken(self) -> Option<Next> {
        use MirrorState::{Diverged, Ending, NoPrimary, Orphaned, SplitBrain};
        let state = self.mirror.state();
        matches!(state, SplitBrain | Diverged | NoPrimary | Orphaned | Ending).then(|| {
            Next::Doubt(format!(
                "its state is {}; {}",
                state.word(),
                advice::next_step(self.mirror).unwrap_or_default()
            ))
        })
    }

    pub fn is_link_down(self) -> bool {
        self.link.is_some_and(|link| link.trouble.is_some())
    }

    fn demotion(self, hand_over: bool, force: bool) -> MirrorAction {
        MirrorAction::Demote { point: self.new_point, hand_over, force }
    }
}

/// Whether the peer is the primary because it enabled the mirror or failed back.
pub fn is_peers_own(mirror: &Mirror) -> bool {
    let has_failed_back = mirror.settings.notes.get(FAILBACK_NOTE) == Some(&mirror.term.to_string());
    mirror.role == Replica && (mirror.term <= 1 || has_failed_back)
}

/// Whether a promotion keeps every acknowledged write (M5).
pub fn is_lossless(mirror: &Mirror, point: Option<PointId>) -> bool {
    mirror.role == Replica
        && mirror.state() == MirrorState::HandedOver
        && point_of(mirror, point).ok() == mirror.newest()
}
