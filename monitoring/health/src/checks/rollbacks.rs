//! Metadata and disks that are, or may be, older than the rest of the cluster.

use super::Context;
use crate::text::name_some;
use crate::{Code, Problem};
use ashlar_types::history::Rollback;

pub(super) fn problem(rollback: &Rollback) -> Problem {
    let problem = |subject: String| {
        Problem::new(Code::StateOutdated, subject, rollback.cause()).means(rollback.effect()).advice(rollback.advice())
    };
    match rollback {
        Rollback::MetadataOlder { osd } | Rollback::DiskRefused { osd, .. } | Rollback::CopyOlder { osd, .. } => {
            problem(osd.to_string()).error().on_osds([*osd])
        }
        Rollback::NodeOlder { node } => problem(node.to_string()).error(),
        Rollback::Unconfirmed => problem(String::new()),
    }
}

/// Like [`problem`], with the cluster's own OSDs in the advice.
pub(super) fn in_cluster(cx: &Context, rollback: &Rollback) -> Problem {
    match rollback {
        Rollback::Unconfirmed if !cx.view.osds.is_empty() => problem(rollback).advice(format!(
            "bring back an OSD ({}); only if all their disks are lost, mark each of them out",
            name_some(cx.view.osds.keys())
        )),
        _ => problem(rollback),
    }
}

/// While state is refused, the usual advice to start, remove or add OSDs could destroy the newest copies.
pub(super) fn withhold_advice(rollbacks: &[Rollback], problems: &mut [Problem]) {
    const WITHHELD: &str = "resolve the outdated state above first";
    if rollbacks.iter().all(|rollback| *rollback == Rollback::Unconfirmed) {
        return;
    }
    for problem in problems {
        problem.symptoms.iter_mut().for_each(|symptom| symptom.what_to_do = WITHHELD.into());
        if problem.code != Code::StateOutdated {
            (problem.what_to_do, problem.command) = (WITHHELD.into(), None);
        }
    }
}
