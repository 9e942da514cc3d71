//! Requests that gateways or API instances have been unable to complete for some time.

use super::daemons::title;
use super::paths::host_of_daemon;
use super::work::first_few;
use super::{Context, file_under, share_an_osd};
use crate::pgs::is_serving;
use crate::text::join;
use crate::{Code, Problem, Severity, imports};
use ashlar_types::monitoring::{DaemonId, Stall, StuckVolume};
use ashlar_types::{OsdId, rounded_duration};
use std::cmp::Reverse;

/// Adds a problem for each stuck volume, or a symptom if an error among `causes` explains it.
pub(super) fn add(cx: &Context, causes: &mut Vec<Problem>) {
    let reports = cx.snapshot.monitor.paths.iter();
    let mut stuck: Vec<_> = reports.flat_map(|it| it.stuck.iter().map(move |volume| (&it.from, volume))).collect();
    stuck.sort_by_key(|(_, volume)| (volume.is_background, Reverse(volume.stall.seconds)));
    for problem in first_few(stuck.into_iter(), |(daemon, volume)| describe(cx, daemon, volume)) {
        // Maintenance raises no alert, so it must not hide that guests wait.
        file_under(causes, problem, |cause, stuck| {
            cause.severity == Severity::Error && cause.code != Code::HostMaintenance && share_an_osd(cause, stuck)
        });
    }
}

fn describe<'a>(cx: &Context<'a>, daemon: &'a DaemonId, volume: &StuckVolume) -> Problem {
    let (Stall { seconds, pg, osd }, host) = (volume.stall, host_of_daemon(cx, daemon));
    let config = pg.and_then(|pg| cx.view.pgs.get(&pg));
    let missing: Vec<OsdId> = config.map_or_else(Vec::new, |config| {
        config.members.iter().copied().filter(|member| !is_serving(config, *member, cx.view)).collect()
    });
    let (awaited, advice) = match (pg, osd) {
        (Some(pg), Some(osd)) => {
            let other = cx.host_of(osd);
            let advice = format!(
                "check the network between {host} and {other} with `ashlar doctor`, and the disks with `ashlar perf`"
            );
            (format!("{osd} on host {other} ({pg})"), advice)
        }
        (Some(pg), None) if missing.is_empty() => {
            (format!("a primary of {pg}"), format!("check that {host} reaches the metadata service"))
        }
        (Some(pg), None) => {
            (format!("a primary of {pg}, which lacks {}", join(&missing)), format!("bring back {}", join(&missing)))
        }
        (None, _) => (
            "the metadata service".to_owned(),
            format!("run `ashlar doctor` on {host}; `ashlar client list` shows what the requests wait for"),
        ),
    };
    let name = volume.name.split('@').next();
    let import = cx.snapshot.imports.iter().find(|it| Some(it.name.as_str()) == name && !it.is_in_bin);
    let (awaited, advice) = match (volume.waits_for_parent, pg, import) {
        (true, Some(_), _) => (format!("the clone's parent, which waits for {awaited}"), advice),
        (true, None, Some(import)) => (
            import.source.clone(),
            format!("check that {host} reaches it; if it is down, {}", imports::revival(import)),
        ),
        (true, None, None) => ("the clone's parent".to_owned(), advice),
        (false, ..) => (awaited, advice),
    };
    let effect = match volume.is_background {
        true => "a job, mirror, backup or image copy of the volume makes no progress",
        false => "the volume's guest is blocked, and may give its requests up",
    };
    let what = format!(
        "requests of volume {} on {} are stuck: the oldest has waited {} for {awaited}",
        volume.name,
        title(daemon),
        rounded_duration(seconds)
    );
    Problem::new(Code::RequestsStuck, &volume.name, what)
        .error_if(!volume.is_background)
        .means(effect)
        .advice(advice)
        .command("ashlar client list")
        .affects(cx.pools_of(pg))
        .on_osds(missing.into_iter().chain(osd))
        .on_host(host)
}
