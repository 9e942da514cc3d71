//! Runs the stages without an operator, for a request that names only the side that is to be the primary.

use super::stage::{Policy, is_broken};
use super::{Facts, Failback, Next, Refusal, Stage};
use ashlar_types::mirror::MirrorRole::{Demoted, Primary, Replica};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorState, Resync};
use serde::{Deserialize, Serialize};

/// A request in progress. The volume API stores it by field name. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Whether this site or the peer is to be the primary.
    is_inbound: bool,
    /// Whether a demotion may fence attached clients.
    pub allows_attached: bool,
    /// Not before the last contact with the peer, so that a later contact shows that the peer has answered since.
    began_at: u64,
    claimed_until: Option<u64>,
}

/// What the caller of a [`Request`] decides.
#[derive(Clone, Copy, Debug)]
pub struct RequestPolicy {
    /// This is the site where the mirror was enabled, so that a move to it is a failback.
    pub is_home: bool,
    pub may_demote: bool,
    /// A peer that has been unreachable for this long counts as lost.
    pub outage_ms: u64,
    /// How long the peer has to hand over.
    pub claim_ms: u64,
    pub timeout_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Done,
    Wait,
    /// Sent on the condition that the record has not changed. The new request must be stored with it.
    Send(MirrorAction, Request),
}

impl Request {
    pub fn new(is_inbound: bool, allows_attached: bool, facts: Facts) -> Request {
        Request { is_inbound, allows_attached, began_at: facts.now.max(facts.reached_at), claimed_until: None }
    }

    pub fn next(self, policy: RequestPolicy, facts: Facts) -> Result<Step, Refusal> {
        let (mirror, force) = (facts.mirror, self.allows_attached);
        // A failback, like a move to the peer, means that the peer's data counts. This side's stays as a snapshot (M6).
        let prefers_peer = policy.is_home || !self.is_inbound;
        let stage = match (mirror.role, mirror.state()) {
            _ if has_arrived(mirror, self.is_inbound) => return Ok(Step::Done),
            _ if facts.now.saturating_sub(self.began_at) > policy.timeout_ms => return Err(Refusal::TimedOut),
            _ if facts.is_link_down => return self.without_peer(policy, facts),
            (Primary, _) if !policy.may_demote => return Err(Refusal::DemotionForbidden),
            (Primary, MirrorState::SplitBrain) if prefers_peer => {
                Stage::Failback(Failback { force, claim: self.is_inbound })
            }
            (Replica, MirrorState::Diverged) if prefers_peer => Stage::Resync(Resync::Difference),
            _ if is_broken(mirror) => return Err(Refusal::Broken),
            (Replica, _) if self.is_inbound => {
                Stage::Claim { is_sent: self.claimed_until.is_some(), is_failback: false }
            }
            (Replica, _) => return Ok(Step::Wait),
            // A demoted side gets its role back without force only through the peer.
            _ => Stage::HandOver { force },
        };
        let unattended = Policy::Unattended {
            has_answered: self.has_answered(facts),
            claim_ms: policy.claim_ms,
            claimed_until: self.claimed_until,
        };
        match stage.next_under(unattended, facts) {
            Next::Send(MirrorAction::Claim { until }, _) => {
                Ok(Step::Send(MirrorAction::Claim { until }, Request { claimed_until: Some(until), ..self }))
            }
            Next::Send(action, _) => Ok(Step::Send(action, self)),
            Next::Go(_) | Next::Wait => Ok(Step::Wait),
            Next::Refuse(refusal) => Err(refusal),
        }
    }

    /// The action to send when a request has ended in any way. Otherwise the peer could still hand over afterwards.
    pub fn withdrawal(facts: Facts) -> Option<MirrorAction> {
        (facts.mirror.claim_until > facts.now).then_some(MirrorAction::Claim { until: 0 })
    }

    fn has_answered(self, facts: Facts) -> bool {
        facts.reached_at > self.began_at
    }

    /// A planned failover never turns into a forced one, and a brief outage of the link forces nothing.
    fn without_peer(self, policy: RequestPolicy, facts: Facts) -> Result<Step, Refusal> {
        // A claim proves an answer even if a paused driver or a clock step has since lowered the time of the contact.
        let is_planned = self.has_answered(facts) || self.claimed_until.is_some();
        if facts.now.saturating_sub(facts.reached_at) < policy.outage_ms {
            Ok(Step::Wait)
        } else if is_planned || !self.is_inbound || facts.mirror.role == Primary {
            Err(Refusal::Unreachable)
        } else if is_outdated(facts) {
            Err(Refusal::Outdated)
        } else {
            Ok(Step::Send(MirrorAction::Promote { force: true, point: None }, self))
        }
    }
}

/// Whether the primary is where a request wants it.
pub fn has_arrived(mirror: &Mirror, is_inbound: bool) -> bool {
    match is_inbound {
        true => mirror.role == Primary && !is_superseded(mirror),
        false => mirror.role == Replica && mirror.state() == MirrorState::Mirroring,
    }
}

/// Whether the peer took over by force while this site was the primary.
pub fn is_superseded(mirror: &Mirror) -> bool {
    mirror.state() == MirrorState::SplitBrain && mirror.peer_state().is_some_and(|peer| peer.term > mirror.term)
}

/// Whether this side may lack all that the peer wrote since it took over, as during a failback. A promotion would make
/// the old data current, and the next resync would set the peer's aside.
fn is_outdated(Facts { mirror, reached_at, .. }: Facts) -> bool {
    // A former primary without unsent writes never diverges. Until it receives a point, only its lag at the last
    // contact distinguishes it from one that has just handed over.
    let has_old_data = mirror.newest().is_some_and(|newest| {
        let current_at = newest.taken_at.max(mirror.current_at.unwrap_or(0));
        reached_at.saturating_sub(current_at) > mirror.settings.rpo_seconds * 1000
    });
    mirror.role == Demoted { hand_over: false }
        || matches!(mirror.state(), MirrorState::Diverged | MirrorState::Resyncing)
        || (mirror.role == Replica && mirror.last_transfer.is_none() && has_old_data)
}
