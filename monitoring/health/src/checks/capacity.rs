//! Pools and OSDs that are full, will be soon, or have promised more than they hold.

use super::{Context, file_under, remedies};
use crate::space::NEARLY_FULL_DIVISOR;
use crate::text::DAY;
use crate::{Code, PoolHealth, Problem};
use ashlar_types::control::{OsdUsage, PoolSpace};
use ashlar_types::{OsdId, PoolId, format_bytes, rounded_duration};

/// Writes fail before free space reaches zero, because primaries take space ahead of their writes.
const FULL_BYTES: u64 = 8 << 20;
const PROVISIONED_WARN_PERCENT: u64 = 80;
/// Enough time to order and add disks.
const FILLING_WARN_DAYS: f64 = 14.0;
const OVER_COMMIT_MAX: u64 = 10_000;

pub(super) fn check(cx: &Context) -> Vec<Problem> {
    let mut osds: Vec<Problem> = cx.current_usage().filter_map(|(osd, usage)| full_osd(cx, osd, usage)).collect();
    let mut problems: Vec<Problem> = cx.pools.iter().filter_map(|pool| full_pool(cx, pool, &osds)).collect();
    osds.retain(|osd| !problems.iter().any(|pool| pool.osds.contains(&osd.osds[0])));
    problems.extend(osds);
    for filling in cx.pools.iter().filter_map(|pool| filling(cx, pool)) {
        file_under(&mut problems, filling, |cause, filling| cause.pools.contains(&filling.pools[0]));
    }
    problems.extend(cx.current_usage().filter_map(|(osd, usage)| short_reservation(cx, osd, usage)));
    problems.extend(cx.snapshot.space.pools.iter().filter_map(|(pool, space)| over_committed(cx, *pool, space)));
    problems.into_iter().map(|problem| problem.command("ashlar df")).collect()
}

fn make_room(cx: &Context) -> String {
    // A local cluster turns its first three drives into replicas, so only the fourth adds space.
    let more = 4usize.saturating_sub(cx.snapshot.view.osds.len()).max(1);
    format!("{}, or delete unneeded data{}", remedies::add_osds(cx.snapshot, more), purge_bin(cx))
}

/// The end of the advice to delete data; empty if no pool has a bin that keeps it.
pub(super) fn purge_bin(cx: &Context) -> &'static str {
    match cx.snapshot.space.pools.iter().any(|(_, pool)| pool.in_bin > 0 || pool.retention > 0) {
        true => " and empty the bin (`ashlar bin list`, `ashlar bin purge --all`)",
        false => "",
    }
}

fn full_osd(cx: &Context, osd: OsdId, usage: &OsdUsage) -> Option<Problem> {
    if usage.free >= FULL_BYTES && usage.free.saturating_sub(usage.unfilled) < FULL_BYTES {
        // Only a warning, since the OSD may hold nothing but thick volumes.
        let what = format!("{osd} is full: thick volumes have reserved its free {}", format_bytes(usage.free));
        let means = "writes to thin volumes fail with ENOSPC; thick volumes keep their reservations";
        return Some(cx.of_osd(Code::OsdFull, osd, what).means(means).advice(make_room(cx)));
    }
    if usage.free >= usage.total / NEARLY_FULL_DIVISOR {
        return None;
    }
    let free = format!("{} of {} are free", format_bytes(usage.free), format_bytes(usage.total));
    let problem = match usage.free < FULL_BYTES {
        true => cx
            .of_osd(Code::OsdFull, osd, format!("{osd} is full: {free}"))
            .error()
            .means("writes to thin volumes fail with ENOSPC; reads, discards and deletions still work"),
        false => cx
            .of_osd(Code::OsdNearlyFull, osd, format!("{osd} is nearly full: {free}"))
            .means("the OSD receives no new replicas; once it is full, writes to its volumes fail"),
    };
    Some(problem.advice(make_room(cx)))
}

/// One full OSD points to an imbalance; several mean that the pool lacks space.
fn full_pool(cx: &Context, pool: &PoolHealth, full_osds: &[Problem]) -> Option<Problem> {
    let own: Vec<&Problem> = full_osds.iter().filter(|osd| osd.pools.contains(pool)).collect();
    let worst = own.iter().max_by_key(|osd| osd.severity).filter(|_| own.len() > 1)?;
    let (code, state, means) = match worst.code {
        Code::OsdFull => (Code::PoolFull, "full", worst.means.as_str()),
        _ => (Code::PoolNearlyFull, "nearly full", "lost copies may not be rebuilt; once it is full, writes fail"),
    };
    let mut problem = Problem::new(code, &pool.name, format!("pool {} is {state}", pool.name))
        .means(means)
        .advice(make_room(cx))
        .on_osds(own.iter().map(|osd| osd.osds[0]));
    own.into_iter().for_each(|osd| problem.absorb(osd.clone()));
    Some(problem.affects(vec![pool.clone()]))
}

fn filling(cx: &Context, pool: &PoolHealth) -> Option<Problem> {
    let days = pool.full_in_days.filter(|days| *days < FILLING_WARN_DAYS && cx.steadily_filling.contains(&pool.id))?;
    let what = format!("pool {} will be full in {}", pool.name, rounded_duration((days * DAY as f64) as u64));
    let growth = format_bytes(pool.growth_per_day?);
    let problem = Problem::new(Code::PoolFilling, &pool.name, what)
        .means(format!("its OSDs take {growth} more each day; writes fail once the first of them is full"));
    Some(problem.advice(make_room(cx)).affects(vec![pool.clone()]))
}

fn short_reservation(cx: &Context, osd: OsdId, usage: &OsdUsage) -> Option<Problem> {
    (usage.unfilled > usage.free).then(|| {
        let what = format!("{osd} lacks {} of the space reserved on it", format_bytes(usage.unfilled - usage.free));
        cx.of_osd(Code::ReservationShort, osd, what)
            .means("writes to thick volumes may run out of space despite their reservation")
            .advice("delete unneeded data, or make thick volumes thin (see `ashlar volume set --help`)")
    })
}

fn over_committed(cx: &Context, pool: PoolId, space: &PoolSpace) -> Option<Problem> {
    let limit = space.provisioned_max().filter(|limit| space.provisioned >= limit / 100 * PROVISIONED_WARN_PERCENT)?;
    let name = &cx.view.pools.get(&pool)?.name;
    let purge = match space.in_bin {
        0 => String::new(),
        bytes => format!("empty the bin, which holds {} (`ashlar bin purge --all`), ", format_bytes(bytes)),
    };
    // The lowest whole ratio that ends the warning.
    let share = (space.capacity / 100 * PROVISIONED_WARN_PERCENT).max(1);
    let ratio = (space.provisioned / share).saturating_add(1).min(OVER_COMMIT_MAX);
    let (provisioned, limit) = (format_bytes(space.provisioned), format_bytes(limit));
    let what = format!("pool {name} has provisioned {provisioned} of its over-commit limit of {limit}");
    let problem = Problem::new(Code::PoolOverCommitted, name, what)
        .means("volumes that exceed the limit cannot be created")
        .advice(format!(
            "{purge}add OSDs, delete volumes, or raise the limit: `ashlar pool set {name} --over-commit {ratio}`"
        ));
    Some(problem.affects(cx.pool(pool)))
}
