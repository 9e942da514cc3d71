//! Failover and failback. Either site can ask for them, and each changes only its own side of a mirror.
//!
//! [`Request`] decides the steps. This module maps Cinder's targets to it, and words its refusals.

use super::{Replication, send};
use crate::core::group::part_id;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::task::Pace;
use crate::core::volume::Status;
use crate::core::{Draft, Fault, State, attachment};
use ashlar_mirror_core::procedure::{Facts, Refusal, Request, RequestPolicy, Step, has_arrived, is_superseded};
use ashlar_types::Name;
use ashlar_types::mirror::{Mirror, MirrorRole, MirrorState, PointId};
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

/// Starts a failover. If it cannot succeed, the draft still gets it, so that a caller who starts many can ignore the
/// error and have it reported as `failover-error`.
pub fn request_failover(
    draft: &mut Draft<'_>,
    id: &str,
    target: &Target,
    allows_attached: bool,
    pace: &Pace,
) -> Result<(), Fault> {
    let state = draft.state();
    let refusal = |why: &str| Fault::bad_request(format!("Unable to fail over: {why}"));
    let replication: &Replication = draft.find(id)?;
    let mirror = state.mirrors().get(replication.mirror).ok_or_else(|| refusal(NO_REPLICA))?;
    let is_inbound = target.is_inbound(replication, mirror).ok_or_else(|| refusal("That peer has no replica."))?;
    if !has_work(replication, mirror, is_inbound) {
        return Err(refusal("That site is the primary already."));
    }
    // The first step is only checked here, so it needs no id for a point.
    let facts = facts(draft, mirror, PointId::UNKNOWN);
    let request = Request::new(is_inbound, allows_attached, facts);
    draft.put(&Replication { failover: Some(request), has_failover_error: false, ..replication.clone() });
    next(state, request, replication, facts, pace).map(drop).map_err(refusal)
}

pub(super) fn step(
    draft: &mut Draft<'_>,
    request: Request,
    own: &Replication,
    mirror: &Mirror,
    pace: &Pace,
    random: Uuid,
) {
    let (high, low) = random.as_u64_pair();
    let facts = facts(draft, mirror, PointId(high ^ low));
    let action = match next(draft.state(), request, own, facts, pace) {
        Ok(Step::Wait) => None,
        Ok(Step::Send(action, changed)) => {
            if changed != request {
                draft.put(&Replication { failover: Some(changed), ..own.clone() });
            }
            Some(action)
        }
        Ok(Step::Done) => {
            draft.put(&Replication { failover: None, ..own.clone() });
            Request::withdrawal(facts)
        }
        Err(why) => {
            fail(draft, own, why, random);
            Request::withdrawal(facts)
        }
    };
    if let Some(action) = action {
        send(draft, mirror, action);
    }
}

fn facts<'a>(draft: &Draft<'_>, mirror: &'a Mirror, new_point: PointId) -> Facts<'a> {
    let mirrors = draft.state().mirrors();
    let (is_link_down, reached_at) = (mirrors.is_unreachable(&mirror.peer), mirrors.reached_at(&mirror.peer));
    Facts { mirror, is_link_down, reached_at, now: draft.now().millis(), new_point }
}

fn next(
    state: &State,
    request: Request,
    own: &Replication,
    facts: Facts<'_>,
    pace: &Pace,
) -> Result<Step, &'static str> {
    let mirror = facts.mirror;
    let obstacle = check_volumes(state, request, own, is_superseded(mirror)).err();
    let policy = RequestPolicy {
        is_home: own.is_home,
        may_demote: obstacle.is_none(),
        outage_ms: pace.sign_every.as_millis() as u64,
        claim_ms: 2 * pace.silence_max.as_millis() as u64,
        timeout_ms: pace.patience.as_millis() as u64,
    };
    request.next(policy, facts).map_err(|refusal| match (refusal, mirror.state()) {
        (Refusal::TimedOut, _) => OVERDUE,
        (Refusal::Unreachable, _) => UNREACHABLE,
        (Refusal::Outdated, _) => OUTDATED,
        (Refusal::DemotionForbidden, _) => obstacle.expect("only an obstacle forbids the demotion"),
        (Refusal::FirstCopyIncomplete, _) => NO_REPLICA,
        (Refusal::ClaimExpired, _) => NOT_HANDED_OVER,
        (_, MirrorState::SplitBrain | MirrorState::Diverged) if mirror.role == MirrorRole::Primary => PEER_DIVERGED,
        _ => NEEDS_OPERATOR,
    })
}

/// Checks that the primary's volumes may be demoted.
fn check_volumes(state: &State, request: Request, own: &Replication, is_superseded: bool) -> Result<(), &'static str> {
    use Status::{Deleting, Downloading, Error, ErrorRestoring, RestoringBackup};
    own.volumes(state).try_for_each(|volume| match volume.status {
        _ if !request.allows_attached && attachment::is_used(state, &volume.id) => Err(ATTACHED),
        _ if is_superseded => Ok(()),
        _ if volume.encryption_key_id.is_some() => Err(ENCRYPTED),
        Deleting | Downloading | Error | ErrorRestoring | RestoringBackup => Err(BEING_WRITTEN),
        _ => Ok(()),
    })
}

/// Ends a failover as `failover-error`, with a user message for each volume.
pub(super) fn fail(draft: &mut Draft<'_>, own: &Replication, why: &'static str, random: Uuid) {
    draft.put(&Replication { failover: None, has_failover_error: true, ..own.clone() });
    for volume in own.volumes(draft.state()) {
        let (id, to) = (part_id(random, &volume.id), To { project: &volume.project_id, request: "" });
        message::add(draft, id, to, (Action::FAIL_OVER, Detail::other(why)), (Subject::Volume, &volume.id));
    }
}
