//! Placement groups that lack copies, and pools that cannot be placed as they are configured.

use super::Context;
use crate::pgs::{PgState, is_serving, pg_state, spare_members, wanted_copies};
use crate::text::join;
use crate::{Code, Problem, placement};
use ashlar_types::OsdId;
use ashlar_types::layout::{FailureDomain, Out};
use ashlar_types::view::{ClusterView, PgConfig, PoolInfo};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const ADD_OSDS: &str = "add OSDs: `ashlar up --osds N`, or `ashlar osd create --disk PATH`";

/// Files each PG that lacks a copy under every cause that holds one of its missing members. Returns the problems of
/// the PGs that no cause explains.
pub(super) fn attribute(cx: &Context, causes: &mut [Problem]) -> Vec<Problem> {
    let view = cx.view;
    let mut causes_of: BTreeMap<OsdId, Vec<usize>> = BTreeMap::new();
    for (index, cause) in causes.iter().enumerate() {
        cause.osds.iter().for_each(|osd| causes_of.entry(*osd).or_default().push(index));
    }
    let mut groups: BTreeMap<_, Vec<&PgConfig>> = BTreeMap::new();
    for pg in view.pgs.values() {
        let state = pg_state(pg, view);
        if state == PgState::Active {
            continue;
        }
        let missing = pg.members.iter().filter(|osd| !is_serving(pg, **osd, view));
        let mut blamed: BTreeSet<_> = missing.filter_map(|osd| causes_of.get(osd)).flatten().map(Some).collect();
        if blamed.is_empty() {
            blamed.insert(None);
        }
        blamed.into_iter().for_each(|cause| groups.entry((cause, Reverse(state))).or_default().push(pg));
    }
    let mut unexplained = Vec::new();
    for ((cause, Reverse(state)), pgs) in groups {
        let problem = of_pgs(view, state, &pgs).affects(cx.pools_of(pgs.iter().map(|pg| pg.pg)));
        match cause {
            Some(index) => causes[*index].absorb(problem),
            None => unexplained.push(problem.command("ashlar balance")),
        }
    }
    unexplained
}

fn of_pgs(view: &ClusterView, state: PgState, pgs: &[&PgConfig]) -> Problem {
    const BLOCKED: &str = "reads and writes to these placement groups are blocked";
    let (first, min_size) = (pgs[0].pg, pgs[0].min_size);
    let problem = |code, what: &str| {
        Problem::new(code, "", format!("{} of {} placement groups {what} (first: {first})", pgs.len(), view.pgs.len()))
    };
    let eligible = view.osds.keys().filter(|osd| !placement::place(view, **osd).takes_nothing()).count();
    let awaited = awaited(view, state, pgs);
    let advice = match awaited.is_empty() {
        true => "wait for recovery to finish; `ashlar balance` shows its progress".to_owned(),
        false => format!("bring back {}", join(&awaited)),
    };
    match state {
        PgState::WithoutPrimary => {
            problem(Code::PgUnavailable, "have no primary").error().means(BLOCKED).advice(advice)
        }
        PgState::TooFewShards => {
            let advice = match awaited.is_empty() {
                true if eligible < min_size.into() => ADD_OSDS.into(),
                true => advice,
                false => format!(
                    "{advice}; if a disk is permanently lost, `ashlar osd remove ID --force` reports which data \
                     would be lost"
                ),
            };
            let what = format!("have fewer than {min_size} shards up");
            problem(Code::PgUnavailable, &what).error().means(BLOCKED).advice(advice)
        }
        PgState::BelowMinSize => problem(Code::PgReadOnly, &format!("have fewer than {min_size} copies in sync"))
            .error()
            .means("writes to these placement groups are blocked; reads still work")
            .advice(advice),
        PgState::Degraded | PgState::Active => {
            let degraded = match pgs.iter().any(|pg| eligible < wanted_copies(pg, view)) {
                true => problem(Code::PgDegraded, "need more copies than there are eligible OSDs").advice(ADD_OSDS),
                false => problem(Code::PgDegraded, "are degraded").advice(advice),
            };
            match pgs.iter().filter(|pg| spare_members(pg, view.data_shards(pg.pg.pool), view) == 0).count() {
                0 => degraded.means("reads and writes work, but redundancy is reduced"),
                bare => degraded.error().means(format!(
                    "reads and writes work, but no redundancy is left in {bare} of them: one more failure can lose data"
                )),
            }
        }
    }
}

/// The down members whose return would help, those with the most PGs first.
fn awaited(view: &ClusterView, state: PgState, pgs: &[&PgConfig]) -> Vec<OsdId> {
    let helps = |pg: &PgConfig, osd: OsdId| match state {
        // The copies of an OSD that was marked out are being rebuilt.
        PgState::Degraded => placement::place(view, osd).out != Some(Out::Silent),
        // Members that left earlier have outdated shards, and cannot join until the others are back or removed.
        PgState::TooFewShards => pg.is_in_sync(osd) || pg.in_sync.len() < pg.min_size.into(),
        _ => true,
    };
    let mut counts: BTreeMap<OsdId, usize> = BTreeMap::new();
    for pg in pgs {
        let down = pg.members.iter().filter(|osd| view.osds.get(osd).is_none_or(|osd| !osd.up));
        down.filter(|osd| helps(pg, **osd)).for_each(|osd| *counts.entry(*osd).or_default() += 1);
    }
    let mut osds: Vec<OsdId> = counts.keys().copied().collect();
    osds.sort_by_key(|osd| Reverse(counts[osd]));
    osds
}

pub(super) fn empty_cluster(view: &ClusterView) -> Option<Problem> {
    const CREATE: &str = "ashlar pool create default --replicas 3";
    if view.osds.is_empty() {
        let advice =
            "add disks: `ashlar up --osds 3`, or `ashlar osd create --disk PATH` and `ashlar osd --config FILE`";
        let problem = Problem::new(Code::NoOsds, "", "there are no OSDs").means("nothing can be stored");
        return Some(problem.advice(advice).command("ashlar disk list"));
    }
    view.pools.is_empty().then(|| {
        let problem = Problem::new(Code::NoPool, "", "there is no pool").means("no volume can be created");
        problem.advice(format!("`{CREATE}`")).command(CREATE)
    })
}

/// Reports a pool whose copies must share a failure domain until OSDs are added. A cluster on one machine is exempt.
pub(super) fn too_few_domains(cx: &Context, pool: &PoolInfo) -> Option<Problem> {
    let apart = placement::apart(cx.view, pool.id);
    let is_one_machine = apart.wanted == FailureDomain::Host && apart.parts <= 1;
    if apart.is_met() || !apart.is_impossible() || is_one_machine {
        return None;
    }
    let (name, word, many) = (&pool.name, apart.wanted.word(), placement::plural(apart.wanted));
    let locate = match apart.wanted {
        FailureDomain::Osd | FailureDomain::Host => String::new(),
        _ => format!(", set the OSDs' locations (`ashlar osd place ID --{word} NAME`)"),
    };
    let (members, parts) = (apart.members(), apart.parts);
    let what = format!("pool {name} needs {members} on different {many}, but eligible OSDs exist in only {parts}");
    let problem = Problem::new(Code::PoolTooFewDomains, name, what)
        .means(format!("the failure of one {word} may destroy more than one copy, or lost copies cannot be rebuilt"))
        .advice(format!(
            "add OSDs on more {many}{locate}, or use a smaller failure domain: `ashlar pool set {name} \
             --failure-domain osd`"
        ));
    Some(problem.command("ashlar osd list").affects(cx.pool(pool.id)))
}
