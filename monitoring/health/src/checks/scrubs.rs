//! PGs that have gone without a scrub for too long.

use super::Context;
use crate::text::name_some;
use crate::{Code, Problem};
use ashlar_types::monitoring::MonitorStatus;
use ashlar_types::scrub::scrub_overdue_after;
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{PgId, rounded_duration};

/// The time before a pool was created, or before its cluster was upgraded, does not count.
pub fn is_scrub_overdue(pg: PgId, deep: bool, view: &ClusterView, monitor: &MonitorStatus) -> bool {
    let Some(since) = monitor.scrubs_since.get(&pg.pool) else { return false };
    let last = view.scrubs.get(&pg).and_then(|scrub| scrub.ended_at(deep)).unwrap_or(0);
    monitor.now.saturating_sub(last.max(*since)) > scrub_overdue_after(deep)
}

pub(super) fn overdue(cx: &Context) -> Vec<Problem> {
    cx.view.pools.values().filter_map(|pool| of_pool(cx, pool, true).or_else(|| of_pool(cx, pool, false))).collect()
}

fn of_pool(cx: &Context, pool: &PoolInfo, deep: bool) -> Option<Problem> {
    let all = (0..pool.pg_count).map(|index| PgId { pool: pool.id, index });
    let pgs: Vec<PgId> = all.filter(|pg| is_scrub_overdue(*pg, deep, cx.view, &cx.snapshot.monitor)).collect();
    let (kind, flag) = if deep { ("deep scrub", " --deep") } else { ("scrub", "") };
    let scrub = match pgs[..] {
        [] => return None,
        [pg] => format!("ashlar scrub{flag} --pg {pg}"),
        _ => format!("ashlar scrub{flag} --pool {}", pool.name),
    };
    let age = rounded_duration(scrub_overdue_after(deep));
    let what = format!("pool {} has had no {kind} of {} for more than {age}", pool.name, name_some(pgs.iter()));
    let problem = Problem::new(Code::ScrubOverdue, &pool.name, what)
        .means("damaged or differing copies may go unnoticed until the good ones are lost too")
        .advice(format!(
            "check with `ashlar config get` that the scrub windows are long enough, and with `ashlar status` that no \
             recovery holds the scrubs up; `{scrub}` starts one outside the windows"
        ));
    Some(problem.command(scrub).affects(cx.pool(pool.id)))
}
