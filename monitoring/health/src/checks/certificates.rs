//! Certificates that have expired, or that should have been renewed by now.

use super::{Context, remedies};
use crate::roster::{CLUSTER_CERTIFICATE as CLUSTER, is_locked_out};
use crate::text::{DAY, utc};
use crate::{Code, Problem, Severity};
use ashlar_types::monitoring::{CertificateInfo, DaemonKind, DaemonState};
use ashlar_types::rounded_duration;
use std::collections::BTreeMap;

const WARN_BEFORE: u64 = 14 * DAY;

pub(super) fn check(cx: &Context) -> Vec<Problem> {
    let now = cx.snapshot.monitor.now;
    let mut earliest: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for daemon in &cx.snapshot.monitor.daemons {
        let matters = |certificate: &&CertificateInfo| match daemon.state {
            DaemonState::Up => is_overdue(certificate, now),
            _ => certificate.what == CLUSTER && is_locked_out(&cx.snapshot.monitor, daemon),
        };
        for CertificateInfo { what, not_after, .. } in daemon.info.certificates.iter().filter(matters) {
            let end = earliest.entry((&daemon.info.host, what)).or_insert(*not_after);
            *end = (*end).min(*not_after);
        }
    }
    earliest.into_iter().map(|((host, purpose), end)| problem(cx, host, purpose, end)).collect()
}

/// A short-lived certificate is always near its end, so it counts only in the last third of its lifetime. The
/// cluster's CA backdates certificates by a day, which is not part of that lifetime.
fn is_overdue(certificate: &CertificateInfo, now: u64) -> bool {
    let validity = certificate.not_after.saturating_sub(certificate.not_before);
    let lifetime = if validity > DAY { validity - DAY } else { validity };
    certificate.not_after.saturating_sub(now) <= WARN_BEFORE.min(lifetime / 3)
}

fn subject(host: &str, purpose: &str) -> String {
    format!("{host}/{purpose}")
}

/// Whether `problem` is an expired certificate without which `host` cannot connect to the metadata service.
pub(super) fn locks_out(problem: &Problem, host: &str) -> bool {
    (problem.code, problem.severity) == (Code::CertificateExpiring, Severity::Error)
        && problem.subject == subject(host, CLUSTER)
}

/// The advice and the next command.
fn renewal(cx: &Context, host: &str, has_expired: bool) -> (String, String) {
    let has_ca = cx.snapshot.monitor.daemons.iter().any(|it| it.id.kind == DaemonKind::Mds && it.info.host == host);
    if has_ca && remedies::is_of_up(cx.snapshot) {
        let advice = "start the daemons that are down with `ashlar up`; if they run, their logs say why renewal fails";
        (advice.to_owned(), "ashlar doctor".to_owned())
    } else if has_ca || !has_expired {
        let advice = format!("run `ashlar host refresh` on {host}; the daemons' logs say why their renewal fails");
        (advice, "ashlar host refresh".to_owned())
    } else {
        let advice = format!("{}; running daemons then reconnect by themselves", remedies::rejoin(host));
        (advice, remedies::invite_command(host))
    }
}

fn problem(cx: &Context, host: &str, purpose: &str, end: u64) -> Problem {
    let now = cx.snapshot.monitor.now;
    let when = match end.checked_sub(now) {
        Some(left) => format!("expires in {}, at {}", rounded_duration(left), utc(end)),
        None => format!("expired at {}", utc(end)),
    };
    let what = format!("the {purpose} certificate on host {host} {when}");
    let problem =
        Problem::new(Code::CertificateExpiring, subject(host, purpose), what).error_if(end < now).on_host(host);
    match purpose {
        CLUSTER => {
            let (advice, command) = renewal(cx, host, end < now);
            problem
                .means("automatic renewal has failed, and the cluster rejects daemons whose certificate has expired")
                .advice(advice)
                .command(command)
        }
        _ => problem
            .means("clients reject a server whose certificate has expired")
            .advice(format!("replace the certificate file that the daemon's configuration on {host} names")),
    }
}
