//! Failover and failback. Either site can ask for them, and each changes only its own side of a mirror.

use super::{Replication, send};
use crate::core::group::part_id;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::task::Pace;
use crate::core::volume::Status;
use crate::core::{Draft, Fault, State, attachment};
use ashlar_types::Name;
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorRole, MirrorState, PointId, Resync};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use uuid::Uuid;

/// The backend id of this site. A cluster does not know the name that its peers give it.
pub(super) const LOCAL: &str = "local";

const UNREACHABLE: &str = "The other site does not answer. Send a new request to the site that is to take over.";
const NO_REPLICA: &str = "The first copy to the other site is not complete.";
const PEER_DIVERGED: &str = "The other site has diverged. Send the request to that site, so that it resynchronizes.";
const OUTDATED: &str = "The other site does not answer, and this site has not resynchronized. Repeat the request when it \
                        answers. Only `ashlar mirror failover --force` promotes this site's older data.";
const NEEDS_OPERATOR: &str = "The sites disagree about the primary. An operator must check `ashlar mirror status`.";
const NOT_HANDED_OVER: &str =
    "The primary site did not hand over. Detach the volumes there, or send the request there.";
const OVERDUE: &str = "The other site did not catch up in time. Repeat the request to continue.";
const ATTACHED: &str = "A volume is attached, but allow_attached_volume is false.";
const BEING_WRITTEN: &str = "A volume is being restored, reimaged or deleted, or that has failed.";
const ENCRYPTED: &str = "A volume is encrypted, and the other site does not have its key.";
pub(super) const REFUSED: &str = "The cluster refused a step. The API's log has the reason.";

/// A failover in progress. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// Whether this site or the peer is to be the primary.
    is_inbound: bool,
    allows_attached: bool,
    /// Not before the last contact with the peer, so that a later contact shows that the peer has answered since.
    began_at: u64,
    claimed_until: Option<u64>,
}

/// The site that is to be the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The site where replication was enabled.
    Home,
    Secondary,
    Local,
    Peer(Name),
}

impl Target {
    pub fn of_backend_id(state: &State, id: Option<&str>) -> Result<Target, Fault> {
        let id = id.unwrap_or_default();
        match (id, state.mirrors().peers().iter().find(|peer| peer.as_str() == id)) {
            ("", _) => Ok(Target::Secondary),
            ("default", _) => Ok(Target::Home),
            (_, Some(peer)) => Ok(Target::Peer(peer.clone())),
            (LOCAL, None) => Ok(Target::Local),
            (_, None) => Err(Fault::bad_request(format!(
                "Invalid Replication Target: {id:.100} is not a peer. Use '{LOCAL}' for this site, or 'default' to fail back."
            ))),
        }
    }

    /// `None` if the target is neither side of this mirror.
    fn is_inbound(&self, replication: &Replication, mirror: &Mirror) -> Option<bool> {
        match self {
            Target::Home => Some(replication.is_home),
            Target::Secondary => Some(!replication.is_home),
            Target::Local => Some(true),
            Target::Peer(peer) => (*peer == mirror.peer).then_some(false),
        }
    }
}

/// Returns the ids of the replications that a failover of these pools moves.
pub fn of_backends(state: &State, pools: &[Name], target: &Target) -> Vec<String> {
    let mut found = Vec::new();
    for replication in state.all::<Replication>() {
        if replication.volumes(state).any(|volume| pools.iter().any(|pool| pool.as_str() == volume.pool))
            && let Some(mirror) = state.mirrors().get(replication.mirror)
            && let Some(is_inbound) = target.is_inbound(replication, mirror)
        {
            // Without a backend id, a site takes over from its lost peers, else from all peers, and only otherwise
            // hands over. The survivor of a disaster thus leaves its own volumes and those of other peers alone.
            let rank = (is_inbound, is_inbound && state.mirrors().is_unreachable(&mirror.peer));
            found.push((
                (*target == Target::Secondary).then_some(rank),
                replication,
                has_work(replication, mirror, is_inbound),
            ));
        }
    }
    let best = found.iter().filter_map(|(rank, ..)| *rank).max();
    found
        .into_iter()
        .filter(|(rank, _, has_work)| *rank == best && *has_work)
        .map(|(_, one, _)| one.id.clone())
        .collect()
}

/// A request for the present primary cancels a running failover, and clears the error of a failed one.
fn has_work(replication: &Replication, mirror: &Mirror, is_inbound: bool) -> bool {
    !has_arrived(mirror, is_inbound) || replication.is_failing_over() || replication.has_failover_error
}

fn has_arrived(mirror: &Mirror, is_inbound: bool) -> bool {
    match is_inbound {
        true => mirror.role == MirrorRole::Primary && !is_superseded(mirror),
        false => mirror.role == MirrorRole::Replica && mirror.state() == MirrorState::Mirroring,
    }
}

/// Whether the peer took over by force while this site was the primary.
fn is_superseded(mirror: &Mirror) -> bool {
    mirror.state() == MirrorState::SplitBrain && mirror.peer_state().is_some_and(|peer| peer.term > mirror.term)
}

/// Whether this side may lack all that the peer wrote since it took over, as during a failback. A promotion would make
/// the old data current, and the next resync would set the peer's aside.
fn is_outdated(mirror: &Mirror) -> bool {
    mirror.role == MirrorRole::Demoted { hand_over: false }
        || matches!(mirror.state(), MirrorState::Diverged | MirrorState::Resyncing)
}

/// Starts a failover. If it cannot succeed, the draft still gets it, so that a caller who starts many can ignore the
/// error and have it reported as `failover-error`.
pub fn request_failover(
    draft: &mut Draft<'_>,
    id: &str,
    target: &Target,
    allows_attached: bool,
    pace: &Pace,
) -> Result<(), Fault> {
    let (state, now) = (draft.state(), draft.now().millis());
    let refusal = |why: &str| Fault::bad_request(format!("Unable to fail over: {why}"));
    let replication: &Replication = draft.find(id)?;
    let mirror = state.mirrors().get(replication.mirror).ok_or_else(|| refusal(NO_REPLICA))?;
    let is_inbound = target.is_inbound(replication, mirror).ok_or_else(|| refusal("That peer has no replica."))?;
    if !has_work(replication, mirror, is_inbound) {
        return Err(refusal("That site is the primary already."));
    }
    let began_at = now.max(state.mirrors().reached_at(&mirror.peer));
    let failover = Failover { is_inbound, allows_attached, began_at, claimed_until: None };
    draft.put(&Replication { failover: Some(failover), has_failover_error: false, ..replication.clone() });
    failover.next(draft, replication, mirror, pace).map(drop).map_err(refusal)
}

enum Next {
    Done,
    Wait,
    Claim,
    Demote { hand_over: bool },
    ForcePromotion,
    Resync,
}

impl Failover {
    pub(super) fn step(self, draft: &mut Draft<'_>, own: &Replication, mirror: &Mirror, pace: &Pace, random: Uuid) {
        match self.next(draft, own, mirror, pace) {
            Ok(Next::Done) => {
                withdraw_claim(draft, mirror);
                draft.put(&Replication { failover: None, ..own.clone() });
            }
            Ok(Next::Wait) => {}
            Ok(Next::Claim) => {
                let until = draft.now().millis() + 2 * pace.silence_max.as_millis() as u64;
                draft.put(&Replication {
                    failover: Some(Failover { claimed_until: Some(until), ..self }),
                    ..own.clone()
                });
                send(draft, mirror, MirrorAction::Claim { until });
            }
            Ok(Next::Demote { hand_over }) => {
                let (high, low) = random.as_u64_pair();
                send(
                    draft,
                    mirror,
                    MirrorAction::Demote { point: PointId(high ^ low), hand_over, force: self.allows_attached },
                );
            }
            Ok(Next::ForcePromotion) => send(draft, mirror, MirrorAction::Promote { force: true, point: None }),
            Ok(Next::Resync) => send(draft, mirror, MirrorAction::Resync(Resync::Difference)),
            Err(why) => {
                withdraw_claim(draft, mirror);
                fail(draft, own, why, random);
            }
        }
    }

    fn next(self, draft: &Draft<'_>, own: &Replication, mirror: &Mirror, pace: &Pace) -> Result<Next, &'static str> {
        use MirrorRole::{Demoted, Primary, Replica};
        use MirrorState as S;
        let (state, now) = (draft.state(), draft.now().millis());
        let age = |time: u64| Duration::from_millis(now.saturating_sub(time));
        let reached_at = state.mirrors().reached_at(&mirror.peer);
        let has_answered = reached_at > self.began_at;
        if has_arrived(mirror, self.is_inbound) {
            return Ok(Next::Done);
        }
        if age(self.began_at) > pace.patience {
            return Err(OVERDUE);
        }
        if state.mirrors().is_unreachable(&mirror.peer) {
            // A planned failover never turns into a forced one, and a brief outage of the link forces nothing.
            return match self.is_inbound && mirror.role != Primary && !has_answered {
                _ if age(reached_at) < pace.sign_every => Ok(Next::Wait),
                true if is_outdated(mirror) => Err(OUTDATED),
                true => Ok(Next::ForcePromotion),
                false => Err(UNREACHABLE),
            };
        }
        if mirror.role == Primary {
            self.check_volumes(state, own, is_superseded(mirror))?;
        }
        // A failback, like a move to the peer, means that the peer's data counts. This side's stays as a snapshot (M6).
        let prefers_peer = own.is_home || !self.is_inbound;
        match (mirror.role, mirror.state()) {
            (Primary, S::SplitBrain) if is_superseded(mirror) && prefers_peer => Ok(Next::Demote { hand_over: false }),
            (Primary, S::SplitBrain | S::Diverged) => Err(PEER_DIVERGED),
            (Primary, S::FirstCopy) => Err(NO_REPLICA),
            (Primary, S::WaitingForPeer) if mirror.points.is_empty() => Err(NO_REPLICA),
            // Stopping the writers for a peer that has just died would leave no primary.
            (Primary, S::Mirroring) if has_answered => Ok(Next::Demote { hand_over: true }),
            (Demoted { hand_over: false }, S::HandingOver | S::HandedOver) => Ok(Next::Demote { hand_over: true }),
            (Replica, S::Diverged) if prefers_peer => Ok(Next::Resync),
            (Replica, S::Mirroring) if self.claimed_until.is_some_and(|until| now > until) => Err(NOT_HANDED_OVER),
            // A claim that the peer may never see must not end the wait for a forced promotion.
            (Replica, S::Mirroring | S::HandingOver | S::HandedOver)
                if self.is_inbound && has_answered && self.claimed_until.is_none() =>
            {
                Ok(Next::Claim)
            }
            (_, S::Diverged | S::NoPrimary | S::Orphaned | S::Ending) => Err(NEEDS_OPERATOR),
            _ => Ok(Next::Wait),
        }
    }

    /// Checks that the primary's volumes may be demoted.
    fn check_volumes(self, state: &State, own: &Replication, is_superseded: bool) -> Result<(), &'static str> {
        use Status::{Deleting, Downloading, Error, ErrorRestoring, RestoringBackup};
        own.volumes(state).try_for_each(|volume| match volume.status {
            _ if !self.allows_attached && attachment::is_used(state, &volume.id) => Err(ATTACHED),
            _ if is_superseded => Ok(()),
            _ if volume.encryption_key_id.is_some() => Err(ENCRYPTED),
            Deleting | Downloading | Error | ErrorRestoring | RestoringBackup => Err(BEING_WRITTEN),
            _ => Ok(()),
        })
    }
}

/// Otherwise the peer could still hand over after the failover has ended.
fn withdraw_claim(draft: &mut Draft<'_>, mirror: &Mirror) {
    if mirror.claim_until > draft.now().millis() {
        send(draft, mirror, MirrorAction::Claim { until: 0 });
    }
}

/// Ends a failover as `failover-error`, with a user message for each volume.
pub(super) fn fail(draft: &mut Draft<'_>, own: &Replication, why: &'static str, random: Uuid) {
    draft.put(&Replication { failover: None, has_failover_error: true, ..own.clone() });
    for volume in own.volumes(draft.state()) {
        let (id, to) = (part_id(random, &volume.id), To { project: &volume.project_id, request: "" });
        message::add(draft, id, to, (Action::FAIL_OVER, Detail::other(why)), (Subject::Volume, &volume.id));
    }
}
