//! Mirrors that are late, fail or wait for an operator.
//!
//! A peer has at most one problem of each code, and is its subject. The report then stays short with any number of
//! mirrors, and an alert or a mute lasts while the set of affected mirrors changes.

use crate::mirrors::{
    LinkState, Shared, awaits_promotion, error, lag_ms, misses_rpo, needs_decision, transferred_bytes,
};
use crate::text::{count, name_some};
use crate::{Code, Problem, Snapshot};
use ashlar_types::mirror::{Mirror, MirrorRole, MirrorState};
use ashlar_types::rounded_duration;

/// An outage or an error is not reported for this long, unless an RPO is missed.
const GRACE_SECONDS: u64 = 15;
/// A replica that has an error and nothing of a point this old has dropped it, or cannot begin.
const EMPTY_TRANSFER_MS_MAX: u64 = 5000;
const FIRST_COPY_START_SECONDS_MAX: u64 = 600;

pub(super) fn check(snapshot: &Snapshot) -> Vec<Problem> {
    snapshot.protection.links.iter().flat_map(|link| of_peer(&Shared::new(snapshot, link))).collect()
}

fn of_peer(shared: &Shared) -> Vec<Problem> {
    let (stopped, running): (Vec<&Mirror>, Vec<_>) = shared.mirrors.iter().partition(|mirror| needs_decision(mirror));
    let mut problems: Vec<Problem> =
        [split_brain, no_primary, diverged, orphaned].iter().filter_map(|check| check(&stopped)).collect();
    if let Some(mut cause) = outage(shared) {
        let missed = rpo_missed(&running, shared.now_ms);
        if missed.is_some() || shared.silent_seconds >= GRACE_SECONDS {
            missed.into_iter().for_each(|symptom| cause.absorb(symptom));
            problems.push(cause);
        }
        return problems;
    }
    // First copies queue, so one that waits is stuck only if no other runs.
    let is_copying = running.iter().any(|it| it.state() != MirrorState::Mirroring && transferred_bytes(it).is_some());
    let failure = |mirror: &Mirror| failure(mirror, shared.now_ms, is_copying);
    let (failed, others): (Vec<&Mirror>, Vec<_>) = running.iter().partition(|mirror| failure(mirror).is_some());
    if let Some(why) = failed.first().and_then(|first| failure(first)) {
        let mut cause = failing(&failed, &why);
        rpo_missed(&failed, shared.now_ms).into_iter().for_each(|symptom| cause.absorb(symptom));
        problems.push(cause);
    }
    problems.extend(rpo_missed(&others, shared.now_ms));
    problems
}

/// Starts a problem about at least one mirror, with the singular or the plural predicate.
fn about(code: Code, mirrors: &[&Mirror], singular: &str, plural: &str) -> Problem {
    let (Mirror { name, peer, .. }, names) = (mirrors[0], name_some(mirrors.iter().map(|mirror| &mirror.name)));
    let what = match mirrors.len() {
        1 => format!("mirror {name} with peer {peer} {singular}"),
        many => format!("{many} mirrors with peer {peer} ({names}) {plural}"),
    };
    Problem::new(code, peer, what).command(format!("ashlar mirror status {name}"))
}

fn outage(Shared { link, state, silent_seconds, mirrors, .. }: &Shared) -> Option<Problem> {
    let (peer, time, affected) = (&link.peer, rounded_duration(*silent_seconds), count(mirrors.len() as u64, "mirror"));
    let means = format!("{affected} had no contact for {time}, which does not stop the primary volumes");
    let problem = match (state, &link.trouble) {
        (LinkState::Unreachable, Some(why)) => {
            let mut advice = format!("check the network to {peer}, and that an API instance runs there");
            if let Some(replica) = mirrors.iter().find(|mirror| mirror.role == MirrorRole::Replica) {
                let failover = format!("ashlar mirror failover {}", replica.name);
                advice += &format!("; if that site is lost, `{failover}` shows what a failover would lose");
            }
            Problem::new(Code::MirrorPeerUnreachable, peer, format!("peer {peer} is unreachable"))
                .means(format!("{means}; the last error: {why}"))
                .advice(advice)
                .command("ashlar mirror peer list")
        }
        (LinkState::NotRunning, _) => {
            let what = format!("no API instance runs the mirrors with peer {peer}");
            Problem::new(Code::MirrorNotRunning, peer, what)
                .means(means)
                .advice("start an API instance; if one is running, check its log, its version and its host's clock")
                .command("ashlar events")
        }
        _ => return None,
    };
    Some(problem)
}

fn rpo_missed(mirrors: &[&Mirror], now_ms: u64) -> Option<Problem> {
    let mut late: Vec<&Mirror> = mirrors.iter().copied().filter(|mirror| misses_rpo(mirror, now_ms)).collect();
    late.sort_by_key(|mirror| mirror.current_at);
    let worst = late.first()?;
    let (lag, rpo) = (rounded_duration(lag_ms(worst, now_ms)? / 1000), rounded_duration(worst.settings.rpo_seconds));
    let singular = format!("misses its RPO of {rpo}");
    let advice = if worst.is_paused() {
        format!("mirror {0} is paused; run `ashlar mirror resume {0}` on the primary", worst.name)
    } else {
        "check the health of both clusters, and compare the write rate with the link's bandwidth and its limit in \
         `ashlar mirror peer list`; if the link cannot keep up, choose a longer RPO"
            .to_owned()
    };
    let problem = about(Code::MirrorRpoMissed, &late, &singular, "miss their RPO")
        .means(format!("a failover now could lose the writes of the last {lag}"))
        .advice(advice);
    Some(problem)
}

/// Why the mirror is stuck. Steps are retried within seconds, so an error counts only once it has delayed a point.
fn failure(mirror: &Mirror, now_ms: u64, is_copying: bool) -> Option<String> {
    let age = now_ms.saturating_sub(mirror.created_at) / 1000;
    let is_delayed = match lag_ms(mirror, now_ms) {
        // A point is due after half of the RPO.
        Some(lag) => misses_rpo(mirror, now_ms) || lag / 1000 >= mirror.settings.rpo_seconds / 2 + GRACE_SECONDS,
        None => age >= GRACE_SECONDS,
    };
    let never_started = mirror.state() == MirrorState::FirstCopy && age > FIRST_COPY_START_SECONDS_MAX && !is_copying;
    let unexplained =
        || format!("its first copy has not started; check that {} also reaches this cluster", mirror.peer);
    error(mirror).filter(|_| is_delayed || has_unfit_point(mirror, now_ms)).or_else(|| never_started.then(unexplained))
}

/// A full pool does not pass by itself, so it counts long before a large RPO is in danger.
fn has_unfit_point(mirror: &Mirror, now_ms: u64) -> bool {
    let is_old = mirror.newest().is_some_and(|newest| now_ms.saturating_sub(newest.taken_at) >= EMPTY_TRANSFER_MS_MAX);
    let peer = mirror.peer_state().filter(|peer| peer.incoming_bytes == Some(0) && peer.trouble.is_some());
    mirror.incoming.as_ref().is_some_and(|incoming| incoming.is_discarded) || peer.is_some() && is_old
}

fn failing(mirrors: &[&Mirror], why: &str) -> Problem {
    let means = match mirrors.iter().filter(|mirror| mirror.state() == MirrorState::FirstCopy).count() {
        0 => "a replica stays at its last complete point until the step succeeds".to_owned(),
        new => format!("{} cannot fail over until the first copy is complete", count(new as u64, "mirror")),
    };
    about(Code::MirrorFailing, mirrors, &format!("is failing: {why}"), &format!("are failing; the first: {why}"))
        .means(means)
        .advice("fix the cause; the step is retried automatically")
}

/// The matching mirrors, if there are any, and the name of the first, as the example in a command.
fn select<'a>(mirrors: &[&'a Mirror], matches: impl Fn(&Mirror) -> bool) -> Option<(Vec<&'a Mirror>, &'a str)> {
    let found: Vec<&Mirror> = mirrors.iter().copied().filter(|mirror| matches(mirror)).collect();
    let name = found.first()?.name.as_str();
    Some((found, name))
}

fn split_brain(mirrors: &[&Mirror]) -> Option<Problem> {
    let (found, name) = select(mirrors, |mirror| mirror.state() == MirrorState::SplitBrain)?;
    let problem = about(Code::MirrorSplitBrain, &found, "is primary in both clusters", "are primary in both clusters")
        .means("both sides accept writes, and neither receives the other's")
        .advice(format!(
            "choose the side to keep; on the other, stop the clients and run `ashlar mirror demote {name}` and `ashlar \
             mirror resync {name}`, which keeps that side's writes as a snapshot"
        ));
    Some(problem.error())
}

fn no_primary(mirrors: &[&Mirror]) -> Option<Problem> {
    let (found, name) = select(mirrors, |mirror| mirror.state() == MirrorState::NoPrimary || awaits_promotion(mirror))?;
    let problem = about(Code::MirrorNoPrimary, &found, "has no primary", "have no primary")
        .means("the volumes cannot be attached in either cluster")
        .advice(format!(
            "compare the points of both sides, and run `ashlar mirror failover {name}` on the side to keep"
        ));
    Some(problem.error_if(!found.iter().all(|mirror| awaits_promotion(mirror))))
}

fn diverged(mirrors: &[&Mirror]) -> Option<Problem> {
    let (found, name) = select(mirrors, |mirror| mirror.state() == MirrorState::Diverged)?;
    let problem = about(Code::MirrorDiverged, &found, "has diverged", "have diverged")
        .means("the replica has data that the primary lacks, and receives no changes");
    Some(problem.advice(format!(
        "if the primary has the right data, run `ashlar mirror resync {name}` on the other side, which keeps that \
         side's writes as a snapshot"
    )))
}

fn orphaned(mirrors: &[&Mirror]) -> Option<Problem> {
    let (found, name) = select(mirrors, |mirror| mirror.state() == MirrorState::Orphaned)?;
    let problem = about(Code::MirrorOrphaned, &found, "no longer exists there", "no longer exist there")
        .means("the replica keeps its last point, receives no changes and cannot be attached");
    Some(problem.advice(format!(
        "run `ashlar mirror disable {name}` to get ordinary volumes, or `ashlar mirror failover {name}` to mirror them back"
    )))
}
