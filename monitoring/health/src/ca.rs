//! An unfinished CA replacement: what it waits for, and what the operator can do. `ashlar ca` uses the same words.

use crate::text::name_some;
use crate::{Code, Problem, Snapshot};
use ashlar_trust::replacement::{Phase, Replacement};
use ashlar_types::rounded_duration;

/// Seconds. Running daemons complete a phase in less than ten.
const STUCK_AFTER: u64 = 60;

pub(crate) fn check(snapshot: &Snapshot) -> Option<Problem> {
    let replacement = snapshot.ca_replacement.as_ref().filter(|replacement| !replacement.is_finished())?;
    let (phase, age) =
        (replacement.phase.describe(), snapshot.monitor.now.saturating_sub(replacement.phase_started_at));
    let what = match age < STUCK_AFTER {
        true => format!("the CA replacement is in {phase}, and waits for {}", waits_for(replacement)),
        false => format!(
            "the CA replacement has been stuck in {phase} for {}, and waits for {}",
            rounded_duration(age),
            waits_for(replacement)
        ),
    };
    let means = match replacement.stolen {
        Some(_) => "whoever has the stolen key may still be able to act in the cluster",
        None => "volumes stay in use, and some hosts still accept the old CA",
    };
    let problem = Problem::new(Code::CaReplacementWaiting, "", what).error_if(replacement.stolen.is_some());
    let problem = replacement.waiting.keys().fold(problem, |problem, host| problem.on_host(host.as_str()));
    Some(problem.means(means).advice(advice(replacement)).command("ashlar ca status"))
}

pub fn waits_for(replacement: &Replacement) -> String {
    if !replacement.waiting.is_empty() {
        name_some(replacement.waiting.keys())
    } else if replacement.waits_for_clients() {
        "the API's clients".to_owned()
    } else if replacement.waits_for_key_rotation() {
        "the OSDs to confirm new capability keys".to_owned()
    } else {
        "the metadata leader".to_owned()
    }
}

pub fn advice(replacement: &Replacement) -> String {
    // The host that created the key needs no token.
    let needs_token = |host: &&_| replacement.stolen.as_ref().is_some_and(|origin| origin != *host);
    let invited = replacement.waiting.keys().find(needs_token).filter(|_| replacement.phase == Phase::Reissue);
    match (invited, replacement.waiting.keys().next()) {
        (Some(host), _) => format!(
            "create a token for each waiting host that you trust, as in `ashlar host add {host}`, and paste it into \
             `ashlar join -` there; revoke the others, as in `ashlar host revoke {host}`"
        ),
        (None, Some(host)) => format!(
            "run `ashlar host refresh` on each waiting host whose daemons do not respond within seconds; skip a host \
             that is gone, as in `ashlar ca resume --without {host}`"
        ),
        (None, None) if replacement.waits_for_clients() => format!(
            "copy credentials/ca.crt, which now has both CAs, from {} to the API's clients, and run `ashlar ca resume \
             --clients-ready`",
            name_some(replacement.https_hosts.iter().take(1))
        ),
        (None, None) => "wait; if this lasts, read the log of the metadata leader".to_owned(),
    }
}
