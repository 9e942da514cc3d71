//! Placement groups that lack copies, and pools that cannot be placed as they are configured.

use super::{Context, rebuild, remedies, site_setup};
use crate::pgs::{PgState, is_serving, pg_state, spare_members};
use crate::text::join;
use crate::{Code, Problem, Snapshot, placement};
use ashlar_types::layout::{FailureDomain, Out, Scope};
use ashlar_types::view::{PgConfig, PoolInfo};
use ashlar_types::{OsdId, PoolId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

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
    // What the old half of a split acknowledges is lost when it rejoins.
    let is_old_half = super::sites::taken_over_by(cx).is_some();
    let mut unexplained = Vec::new();
    for ((cause, Reverse(state)), pgs) in groups {
        let mut problem = of_pgs(cx, state, &pgs).affects(cx.pools_of(pgs.iter().map(|pg| pg.pg)));
        if let Some(last_resort) = lower_min_size(cx, state, &pgs).filter(|_| !is_old_half) {
            problem.what_to_do += &last_resort;
            if let Some(index) = cause {
                causes[*index].what_to_do += &last_resort;
            }
        }
        match cause {
            Some(index) => causes[*index].absorb(problem),
            None => unexplained.push(problem.command("ashlar balance")),
        }
    }
    unexplained
}

fn of_pgs(cx: &Context, state: PgState, pgs: &[&PgConfig]) -> Problem {
    const BLOCKED: &str = "reads and writes to these placement groups are blocked";
    let (view, first, min_size) = (cx.view, pgs[0].pg, pgs[0].min_size);
    let problem = |code, what: &str| {
        Problem::new(code, "", format!("{} of {} placement groups {what} (first: {first})", pgs.len(), view.pgs.len()))
    };
    let pools: BTreeSet<PoolId> = pgs.iter().map(|pg| pg.pg.pool).collect();
    // The advice if the scope of a pool has fewer OSDs than it needs.
    let add_osds = |needed: &dyn Fn(&PoolInfo) -> u8| {
        let lacking = pools.iter().filter_map(|pool| view.pools.get(pool)).map(|pool| {
            let takes = |osd: &&OsdId| {
                placement::admits(view, pool.id, **osd) && !placement::place(view, **osd).takes_nothing()
            };
            let drives: BTreeSet<_> =
                view.osds.keys().filter(takes).map(|osd| view.drives().disk_group(*osd)).collect();
            (usize::from(needed(pool)).saturating_sub(drives.len()), pool)
        });
        let (more, pool) = lacking.filter(|(more, _)| *more > 0).max_by_key(|(more, _)| *more)?;
        let (add, scope) = (remedies::add_osds(cx.snapshot, more), placement::scope(view, pool.id));
        let apart = if view.drives().has_shared_disks() { " on other drives" } else { "" };
        Some(format!("{add}; pool {} uses {scope}, and needs {more} more{apart}", pool.name))
    };
    let awaited = awaited(cx, state, pgs);
    let advice = match awaited.is_empty() {
        true => "wait for recovery to finish; `ashlar balance` shows its progress".to_owned(),
        false => format!("bring back {}", join(&awaited)),
    };
    match state {
        PgState::WithoutPrimary => {
            let advice = advice + &if_last_is_lost(cx, pgs).unwrap_or_default();
            problem(Code::PgUnavailable, "have no primary").error().means(BLOCKED).advice(advice)
        }
        PgState::TooFewShards => {
            let advice = match awaited.first() {
                None => add_osds(&|pool| view.data_shards(pool.id)).unwrap_or(advice),
                Some(osd) => format!(
                    "{advice}; if the disk of {osd} is permanently lost, `ashlar osd remove {} --force` reports which \
                     data would be lost",
                    osd.0
                ),
            };
            let what = format!("have fewer than {} shards up", view.data_shards(first.pool));
            problem(Code::PgUnavailable, &what).error().means(BLOCKED).advice(advice)
        }
        PgState::BelowMinSize if pools.iter().all(|pool| view.code_of(*pool).is_some()) => {
            problem(Code::PgReadOnly, &format!("have fewer than {min_size} shards in sync"))
                .error()
                .means("writes to these placement groups are blocked; reads work")
                .advice(add_osds(&|pool| pool.min_size).filter(|_| awaited.is_empty()).unwrap_or(advice))
        }
        PgState::BelowMinSize => problem(Code::PgReadOnly, &format!("have fewer than {min_size} copies in sync"))
            .error()
            .means("writes to these placement groups are blocked; reads work while the metadata service runs")
            .advice(match awaited.is_empty() {
                true => advice + "; if there is none, see \"Unreadable blocks\" in docs/guide/recover.md",
                false => advice,
            }),
        PgState::Degraded | PgState::Active => {
            let degraded = match add_osds(&|pool| pool.replicas) {
                Some(add) => problem(Code::PgDegraded, "need more copies than there are eligible OSDs").advice(add),
                None => problem(Code::PgDegraded, "are degraded").advice(advice),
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

/// The end of the advice for replicated PGs whose last in-sync member is down. Only the metadata service knows their
/// complete members (R26), and its refusal names one. With `--force`, the command would remove the OSD if it had
/// ceased to be the last by then.
fn if_last_is_lost(cx: &Context, pgs: &[&PgConfig]) -> Option<String> {
    let mut replicated =
        pgs.iter().filter(|pg| !cx.view.codings.contains_key(&pg.pg) && cx.view.stretch(pg.pg.pool).is_none());
    let osd = replicated.find_map(|pg| match pg.in_sync[..] {
        [last] if !cx.is_up(last) => Some(last),
        _ => None,
    })?;
    Some(format!(
        "; if {osd} is lost, `ashlar osd remove {}` changes nothing while it holds data, and names another OSD that \
         has all its writes, or else what would be lost",
        osd.0
    ))
}

/// The end of the advice for PGs that refuse writes, if no rebuild can give them enough copies.
fn lower_min_size(cx: &Context, state: PgState, pgs: &[&PgConfig]) -> Option<String> {
    if state != PgState::BelowMinSize {
        return None;
    }
    // A PG whose running members suffice only has to catch up.
    let is_short = |pg: &PgConfig| pg.members.iter().filter(|osd| cx.is_up(**osd)).count() < usize::from(pg.min_size);
    let short: Vec<&PgConfig> = pgs.iter().copied().filter(|pg| is_short(pg)).collect();
    let down = awaited(cx, state, &short);
    if !down.is_empty() && rebuild::obstacle(cx, &down).is_none() {
        return None;
    }
    let pools: BTreeSet<PoolId> = short.iter().map(|pg| pg.pg.pool).collect();
    let command = |pool: &PoolId| {
        let copies = cx.view.pgs.values().filter(|pg| pg.pg.pool == *pool).map(|pg| pg.in_sync.len()).min()?;
        let least = copies.max(cx.view.data_shards(*pool).into());
        Some(format!("`ashlar pool set {} --min-size {least}`", cx.view.pools.get(pool)?.name))
    };
    let commands = join(pools.iter().filter_map(command));
    let how = if cx.view.has_level(ashlar_types::Level::EIGHT) { " with `--min-size auto`" } else { "" };
    (!commands.is_empty()).then(|| {
        format!(
            "; if writes cannot wait for more OSDs, run {commands}, and raise it again afterwards{how}, because new \
             data has fewer copies meanwhile"
        )
    })
}

/// The down members whose return would help, those with the most PGs first.
fn awaited(cx: &Context, state: PgState, pgs: &[&PgConfig]) -> Vec<OsdId> {
    let view = cx.view;
    let members: BTreeSet<OsdId> = pgs.iter().flat_map(|pg| pg.members.iter().copied()).collect();
    let mut rebuilt = Vec::from_iter(members);
    rebuilt.retain(|osd| !cx.is_up(*osd) && placement::place(view, *osd).out == Some(Out::Silent));
    if !rebuilt.is_empty() && rebuild::obstacle(cx, &rebuilt).is_some() {
        rebuilt.clear();
    }
    let helps = |pg: &PgConfig, osd: OsdId| match state {
        // The copies of an OSD that was marked out are being rebuilt, if they have anywhere to go.
        PgState::Degraded => !rebuilt.contains(&osd),
        // Members that left earlier have outdated shards, and cannot join until the others are back or removed.
        PgState::TooFewShards => pg.is_in_sync(osd) || pg.in_sync.len() < view.data_shards(pg.pg.pool).into(),
        PgState::WithoutPrimary if view.stretch(pg.pg.pool).is_some() => pg.is_in_sync(osd),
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

pub(super) fn empty_cluster(snapshot: &Snapshot) -> Option<Problem> {
    const REPLICAS: usize = 3;
    let view = &snapshot.view;
    if view.osds.is_empty() {
        let problem = Problem::new(Code::NoOsds, "", "there are no OSDs").means("nothing can be stored");
        return Some(problem.advice(remedies::add_osds(snapshot, REPLICAS)).command("ashlar disk list"));
    }
    view.pools.is_empty().then(|| {
        let problem = Problem::new(Code::NoPool, "", "there is no pool").means("no volume can be created");
        let osds = placement::parts(view, &Scope::default(), FailureDomain::Osd).clamp(1, REPLICAS);
        let create = format!("ashlar pool create default --replicas {osds}");
        if osds == REPLICAS {
            return problem.advice(format!("run `{create}`")).command(create);
        }
        let add = remedies::add_osds(snapshot, REPLICAS - osds);
        problem.advice(format!("{add} for {REPLICAS} copies, or accept fewer: `{create}`")).command("ashlar osd list")
    })
}

/// Reports a pool whose copies must share a failure domain until OSDs are added. A cluster on one machine is exempt.
pub(super) fn too_few_domains(cx: &Context, pool: &PoolInfo) -> Option<Problem> {
    if cx.view.stretch(pool.id).is_some() {
        return site_setup::too_few_domains(cx, pool);
    }
    let apart = placement::apart(cx.view, pool.id);
    let is_one_machine = apart.wanted == FailureDomain::Host && apart.parts <= 1;
    if apart.is_met() || !apart.is_impossible() || is_one_machine {
        return None;
    }
    let (name, word, many) = (&pool.name, apart.wanted.word(), placement::plural(apart.wanted));
    let is_unplaced = |osd: &&OsdId| match apart.wanted {
        FailureDomain::Osd | FailureDomain::Host => false,
        FailureDomain::Rack => placement::place(cx.view, **osd).rack.is_empty(),
        FailureDomain::Zone => placement::place(cx.view, **osd).zone.is_empty(),
    };
    let locate = cx.view.osds.keys().find(is_unplaced).map_or_else(String::new, |osd| {
        format!(", or set the OSDs' locations, as in `ashlar osd place {0} --{word} {word}-{0}`", osd.0)
    });
    let scope = placement::scope(cx.view, pool.id);
    let possible = [FailureDomain::Rack, FailureDomain::Host, FailureDomain::Osd]
        .into_iter()
        .find(|domain| *domain < apart.wanted && placement::parts(cx.view, &scope, *domain) >= apart.replicas);
    let relax = possible.map_or_else(String::new, |domain| {
        format!(", or use a smaller failure domain: `ashlar pool set {name} --failure-domain {domain}`")
    });
    let (members, parts) = (apart.members(), apart.parts);
    let what = format!("pool {name} needs {members} on different {many}, but eligible OSDs exist in only {parts}");
    let problem = Problem::new(Code::PoolTooFewDomains, name, what)
        .means(format!("the failure of one {word} may destroy more than one copy, or lost copies cannot be rebuilt"))
        .advice(format!("add OSDs on more {many}{locate}{relax}"));
    Some(problem.command("ashlar osd list").affects(cx.pool(pool.id)))
}
