//! Drives that several OSDs share, and the condition of caches.

use super::disks::FAILING_FROM;
use super::{Context, daemons, rebuild};
use crate::drives::Drive;
use crate::roster::{Condition, Daemon};
use crate::text::{count, join};
use crate::{Code, Problem, placement};
use ashlar_types::{OsdId, PgId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const SUBJECT_OSDS_MAX: usize = 16;
const WORN_FROM_PERCENT: u8 = 90;

/// Blames a drive of `host` if all of its several OSDs have failed. `out` has the host's missing daemons.
pub(super) fn outages(cx: &Context, host: &str, out: &[&Daemon]) -> Vec<Problem> {
    let has_failed = |osd: OsdId, daemon: &Daemon| match cx.snapshot.monitor.starting.get(&osd) {
        Some(startup) => startup.keeps_failing() || startup.is_stuck(),
        None => !matches!(daemon.condition, Condition::Stopped | Condition::CutOff | Condition::LockedOut),
    };
    let mut failed: BTreeMap<OsdId, &Daemon> = out.iter().filter_map(|it| Some((it.id.osd()?, *it))).collect();
    failed.retain(|osd, daemon| has_failed(*osd, daemon));
    let mut shared: Vec<&Drive> = cx.drives.iter().filter(|drive| drive.host == host && drive.osds.len() > 1).collect();
    shared.sort_by_key(|drive| Reverse(drive.osds.len()));
    let mut problems = Vec::new();
    for drive in shared {
        if !drive.osds.iter().all(|osd| failed.contains_key(osd)) {
            continue;
        }
        let if_lost = match drive.osds.iter().any(|osd| cx.copies_on(*osd) > 0) {
            true => rebuild::if_lost(cx, &drive.osds),
            false => "they hold no data, so if it is lost, remove them".to_owned(),
        };
        let mut cause = problem(cx, Code::DriveDown, drive, "may have failed: all of its OSDs are down")
            .means(format!("the cluster runs without {}, which cannot start without it", join(&drive.osds)))
            .advice(format!("check the drive in `dmesg` and in the OSDs' logs, and start them if it works; {if_lost}"));
        for daemon in drive.osds.iter().filter_map(|osd| failed.remove(osd)) {
            cause.absorb(daemons::outage(cx, daemon));
        }
        problems.push(cause);
    }
    problems
}

pub(super) fn check(cx: &Context) -> Vec<Problem> {
    let groups = cx.view.drives();
    // Only the few PGs that have two members in one group are compared with each drive.
    let mut crowded: BTreeMap<OsdId, BTreeMap<PgId, Vec<OsdId>>> = BTreeMap::new();
    for pg in cx.view.pgs.values() {
        for (index, osd) in pg.members.iter().enumerate() {
            let group = groups.cache_group(*osd);
            if pg.members[..index].iter().any(|other| groups.cache_group(*other) == group) {
                crowded.entry(group).or_default().insert(pg.pg, placement::staying(cx.view, pg));
            }
        }
    }
    let mut problems: Vec<Problem> = Vec::new();
    for drive in &cx.drives {
        problems.extend(crowded.get(&groups.cache_group(drive.osds[0])).and_then(|pgs| shared(cx, drive, pgs)));
        problems.extend(cache_condition(cx, drive));
    }
    // The drives of a RAID array have the same OSDs, and would each raise the same alert.
    let mut seen = BTreeSet::new();
    problems.retain(|problem| seen.insert((problem.code, problem.subject.clone())));
    problems
}

fn shared(cx: &Context, drive: &Drive, pgs: &BTreeMap<PgId, Vec<OsdId>>) -> Option<Problem> {
    let (mut affected, mut lost, mut blocked) = (Vec::new(), 0, 0);
    for (pg, members) in pgs {
        let left = members.iter().filter(|osd| !drive.osds.contains(osd)).count();
        if members.len() - left > 1 {
            affected.push(*pg);
            lost += u32::from(left < cx.view.data_shards(pg.pool).into());
            blocked += u32::from(left < cx.view.pgs[pg].min_size.into());
        }
    }
    if affected.is_empty() {
        return None;
    }
    let effect = match (lost, blocked) {
        (0, 0) => "leave them with less redundancy".to_owned(),
        (0, _) => format!("block writes to {blocked} of them"),
        _ => format!("destroy the data of {lost} of them"),
    };
    let (remedy, option, osd) = match drive.cached.first() {
        Some(osd) => ("spread the caches over more drives", "cache", osd),
        None => ("add OSDs on other drives", "disk", &drive.osds[0]),
    };
    let what = format!("is shared by several copies of {}", count(affected.len() as u64, "placement group"));
    let problem = problem(cx, Code::DriveShared, drive, &what)
        .means(format!("its failure would take {} with it, and {effect}", join(&drive.osds)))
        .advice(format!("wait if `ashlar balance` shows that the copies are moving apart; otherwise {remedy}"))
        .command(format!("ashlar what-if --lose-{option} {}", osd.0));
    Some(problem.affects(cx.pools_of(affected)))
}

fn cache_condition(cx: &Context, drive: &Drive) -> Option<Problem> {
    let reports = || drive.cached.iter().filter_map(|osd| cx.snapshot.monitor.caches.get(osd));
    let damaged = reports().map(|report| report.stats.damaged_blocks).fold(0, u64::saturating_add);
    let wear = reports().filter_map(|report| report.wear_percent).max().unwrap_or(0);
    let (code, what, is_error) = if reports().any(|report| report.smart_passed == Some(false)) {
        (Code::CacheFailing, "fails its SMART self-assessment".to_owned(), true)
    } else if damaged > 0 {
        let what = format!("has returned {}", count(damaged, "damaged block"));
        (Code::CacheFailing, what, damaged >= FAILING_FROM || wear >= 100)
    } else if wear >= WORN_FROM_PERCENT {
        (Code::CacheWorn, format!("has used {wear} % of its rated endurance"), wear >= 100)
    } else {
        return None;
    };
    let commands = join(drive.cached.iter().map(|osd| format!("`ashlar osd cache drain {}`", osd.0)));
    let problem = problem(cx, code, drive, &what)
        .means(format!("if it fails, {} must be rebuilt from other OSDs", join(&drive.osds)))
        .advice(format!("while it still works, run {commands} on its host, and then replace it"));
    Some(problem.error_if(is_error))
}

/// The subject is the drive's OSDs, because its id is unique only within a host and can be too long for a mute.
fn problem(cx: &Context, code: Code, drive: &Drive, what: &str) -> Problem {
    let subject: Vec<String> = drive.osds.iter().take(SUBJECT_OSDS_MAX).map(OsdId::to_string).collect();
    Problem::new(code, subject.join(","), format!("{drive} {what}"))
        .command("ashlar osd list")
        .on_host(drive.host)
        .on_osds(drive.osds.iter().copied())
        .affects(cx.pools_on(&drive.osds))
}
