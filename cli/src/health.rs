//! What is wrong with a cluster, what it means and what to do: from the cluster view alone.

pub mod faults;
pub mod host_space;
pub mod rollbacks;

use crate::commands::maintenance::Maintenance;
use crate::placement;
use ashlar_types::layout::{FailureDomain, Out};
use ashlar_types::view::{ClusterView, OsdInfo, PgConfig, PoolInfo};
use ashlar_types::{OsdId, PgId};
use serde::Serialize;
use std::collections::BTreeMap;

/// One thing that a person should know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub what: String,
    pub means: String,
    pub what_to_do: String,
}

/// How many placement groups are in which state; a group counts once, in the worst that applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PgSummary {
    pub total: usize,
    /// As many copies in sync as the pool wants, also while one moves to another OSD.
    pub active: usize,
    /// Serves, with fewer copies than the pool wants.
    pub degraded: usize,
    /// Reads only.
    pub below_min_size: usize,
    /// Serves nothing.
    pub without_primary: usize,
    /// Erasure-coded, and serves nothing: a member is down without which nothing can be decoded.
    pub too_few_shards: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PgState {
    Active,
    Degraded,
    BelowMinSize,
    TooFewShards,
    WithoutPrimary,
}

impl PgState {
    /// As `ashlar status` says it.
    pub fn word(self) -> &'static str {
        match self {
            PgState::Active => "fully in sync",
            PgState::Degraded => "degraded",
            PgState::BelowMinSize => "below min-size",
            PgState::TooFewShards => "with too few shards",
            PgState::WithoutPrimary => "without primary",
        }
    }
}

pub fn pg_state(pg: &PgConfig, view: &ClusterView) -> PgState {
    let has_primary =
        pg.primary.and_then(|osd| view.osds.get(&osd)).is_some_and(|osd| osd.up && osd.boot == pg.primary_boot);
    if !has_primary {
        PgState::WithoutPrimary
    } else if view.codings.contains_key(&pg.pg)
        && pg.in_sync.iter().filter(|osd| view.osds.get(osd).is_some_and(|osd| osd.up)).count() < pg.min_size.into()
    {
        PgState::TooFewShards
    } else if pg.in_sync.len() < usize::from(pg.min_size) {
        PgState::BelowMinSize
    } else if pg.in_sync.len() < wanted_copies(pg, view) {
        PgState::Degraded
    } else {
        PgState::Active
    }
}

fn wanted_copies(pg: &PgConfig, view: &ClusterView) -> usize {
    view.pools.get(&pg.pg.pool).map_or(0, |pool| usize::from(pool.replicas))
}

pub fn summarize(view: &ClusterView) -> PgSummary {
    let mut summary = PgSummary { total: view.pgs.len(), ..PgSummary::default() };
    for pg in view.pgs.values() {
        match pg_state(pg, view) {
            PgState::Active => summary.active += 1,
            PgState::Degraded => summary.degraded += 1,
            PgState::BelowMinSize => summary.below_min_size += 1,
            PgState::TooFewShards => summary.too_few_shards += 1,
            PgState::WithoutPrimary => summary.without_primary += 1,
        }
    }
    summary
}

/// Worst first.
pub fn problems(view: &ClusterView) -> Vec<Problem> {
    let mut problems = Vec::new();
    problems.extend(pg_problem(view, PgState::WithoutPrimary));
    problems.extend(pg_problem(view, PgState::TooFewShards));
    problems.extend(pg_problem(view, PgState::BelowMinSize));
    problems.extend(salvage_problem(view));
    problems.extend(scrub_problems(view));
    problems.extend(pg_problem(view, PgState::Degraded));
    problems.extend(view.pools.values().filter_map(|pool| domain_problem(view, pool)));
    problems.extend(view.osds.values().filter(|osd| !osd.up).map(|osd| down_osd(osd, view)));
    if view.osds.is_empty() {
        problems.push(Problem {
            what: "there are no OSDs".into(),
            means: "nothing can be stored".into(),
            what_to_do:
                "add disks: `ashlar up --osds 3`, or `ashlar osd create --disk PATH` and `ashlar osd --config FILE`"
                    .into(),
        });
    } else if view.pools.is_empty() {
        problems.push(Problem {
            what: "there is no pool".into(),
            means: "no volume can be created".into(),
            what_to_do: "`ashlar pool create default --replicas 3`".into(),
        });
    }
    problems.extend(view.barriers.iter().map(|barrier| {
        let pgs: Vec<String> = barrier.pgs.iter().map(PgId::to_string).collect();
        Problem {
            what: format!("a fencing barrier of {} is pending", barrier.volume),
            means: format!("an attach, takeover or deletion of the volume is waiting for {}", pgs.join(", ")),
            what_to_do: "wait a moment; if the problem persists, start the OSDs of these placement groups".into(),
        }
    }));
    problems
}

fn pg_problem(view: &ClusterView, state: PgState) -> Option<Problem> {
    const ADD_OSDS: &str = "add OSDs: `ashlar up --osds N`, or `ashlar osd create --disk PATH`";
    let pgs: Vec<&PgConfig> = view.pgs.values().filter(|pg| pg_state(pg, view) == state).collect();
    let some = pgs.first()?;
    let count = format!("{} of {} placement groups", pgs.len(), view.pgs.len());
    let (mut down, takers) = (blame(&pgs, view), takers(view));
    if state == PgState::Degraded {
        // What they had is being made anew.
        down.retain(|osd| placement::place(view, *osd).out != Some(Out::Silent));
    }
    if state == PgState::TooFewShards {
        // Those that left earlier have outdated shards, and can't join before these are back or given up.
        let is_stranded = |pg: &PgConfig| pg.in_sync.len() < pg.min_size.into();
        down.retain(|osd| pgs.iter().any(|pg| pg.is_in_sync(*osd) || (is_stranded(pg) && pg.is_member(*osd))));
    }
    let start = if down.is_empty() {
        "wait for recovery to finish; `ashlar balance` shows its progress".to_owned()
    } else {
        format!("start {}: run `ashlar osd start ID`, or start the OSD's service on its host", join(&down))
    };
    Some(match state {
        PgState::WithoutPrimary => Problem {
            what: format!("{count} have no primary (first: {})", some.pg),
            means: "reads and writes to these placement groups are blocked".into(),
            what_to_do: start,
        },
        PgState::TooFewShards => Problem {
            what: format!("{count} have fewer than {} shards up (first: {})", some.min_size, some.pg),
            means: "reads and writes to these placement groups are blocked".into(),
            what_to_do: match down.is_empty() {
                true if takers < some.min_size.into() => ADD_OSDS.into(),
                true => start,
                false => format!(
                    "{start}; if a disk is permanently lost, `ashlar osd remove ID --force` reports which data \
                     would be lost"
                ),
            },
        },
        PgState::BelowMinSize => Problem {
            what: format!("{count} have fewer than {} copies in sync (first: {})", some.min_size, some.pg),
            means: "writes to these placement groups are blocked; reads still work".into(),
            what_to_do: start,
        },
        PgState::Degraded if pgs.iter().any(|pg| takers < wanted_copies(pg, view)) => Problem {
            what: format!("{count} need more copies than there are eligible OSDs (first: {})", some.pg),
            means: "reads and writes work, but redundancy is reduced".into(),
            what_to_do: ADD_OSDS.into(),
        },
        _ => Problem {
            what: format!("{count} are degraded (first: {})", some.pg),
            means: "reads and writes work, but redundancy is reduced".into(),
            what_to_do: start,
        },
    })
}

fn salvage_problem(view: &ClusterView) -> Option<Problem> {
    let salvaged: Vec<PgId> = view.codings.iter().filter(|(_, coding)| coding.is_salvaged).map(|(pg, _)| *pg).collect();
    (!salvaged.is_empty()).then(|| Problem {
        what: format!("more shards were lost than the erasure code tolerates in {}", name_some(salvaged.into_iter())),
        means: "blocks that cannot be reconstructed from the remaining shards return I/O errors; if no in-sync \
                member survived, they may return stale data or zeroes"
            .into(),
        what_to_do: "overwrite or discard those blocks, or restore the volumes from backups and delete the damaged \
                     volumes and their snapshots; the problem clears when `ashlar scrub --deep --wait` finds no \
                     errors"
            .into(),
    })
}

/// What scrubs have found and could not mend.
fn scrub_problems(view: &ClusterView) -> Vec<Problem> {
    let mut problems = Vec::new();
    let differ: Vec<_> = view.scrubs.iter().filter(|(_, scrub)| scrub.mismatches() > 0).collect();
    if let Some((first, _)) = differ.first() {
        let chunks: u64 = differ.iter().map(|(_, scrub)| scrub.mismatches()).sum();
        let primary = view.pgs.get(first).and_then(|pg| pg.primary).map_or("the primary".to_owned(), |p| p.to_string());
        problems.push(Problem {
            what: format!("copies differ in {chunks} chunks of {}", name_some(differ.iter().map(|(pg, _)| **pg))),
            means: "each copy passes its own checksums, but their contents differ, so the result of a read depends \
                    on which OSD serves it"
                .into(),
            what_to_do: format!(
                "run `ashlar scrub --deep --pg {first} --wait` to check again and update stale copies; if the \
                 problem persists, find the chunks and OSDs in the log of {primary}, copy the volumes' data \
                 elsewhere, and see the section on scrubs in docs/recover.md"
            ),
        });
    }
    let damaged: Vec<_> = view.scrubs.iter().filter(|(_, scrub)| scrub.unrepaired_blocks() > 0).collect();
    if let Some((first, _)) = damaged.first() {
        let blocks: u64 = damaged.iter().map(|(_, scrub)| scrub.unrepaired_blocks()).sum();
        problems.push(Problem {
            what: format!("{blocks} damaged blocks are left in {}", name_some(damaged.iter().map(|(pg, _)| **pg))),
            means: "the scrub could not reach a good copy of these blocks; if none exists, reading them fails".into(),
            what_to_do: format!(
                "start all OSDs, then run `ashlar scrub --deep --pg {first} --wait`; restore any data that is still \
                 damaged from a backup"
            ),
        });
    }
    problems
}

/// The first three of them, and how many more there are.
pub fn name_some(pgs: impl ExactSizeIterator<Item = PgId>) -> String {
    const NAMED: usize = 3;
    let count = pgs.len();
    let mut names: Vec<String> = pgs.take(NAMED).map(|pg| pg.to_string()).collect();
    if count > NAMED {
        names.push(format!("{} more", count - NAMED));
    }
    names.join(", ")
}

/// The members that are down, most often named first.
fn blame(pgs: &[&PgConfig], view: &ClusterView) -> Vec<OsdId> {
    let mut counts: BTreeMap<OsdId, usize> = BTreeMap::new();
    for member in pgs.iter().flat_map(|pg| &pg.members) {
        if view.osds.get(member).is_none_or(|osd| !osd.up) {
            *counts.entry(*member).or_default() += 1;
        }
    }
    let mut ids: Vec<(OsdId, usize)> = counts.into_iter().collect();
    ids.sort_by_key(|(id, count)| (std::cmp::Reverse(*count), *id));
    ids.into_iter().map(|(id, _)| id).collect()
}

fn join(ids: &[OsdId]) -> String {
    ids.iter().map(OsdId::to_string).collect::<Vec<_>>().join(", ")
}

/// OSDs that may get copies.
fn takers(view: &ClusterView) -> usize {
    view.osds.keys().filter(|osd| !placement::place(view, **osd).takes_nothing()).count()
}

/// Two copies share what they must not, and will do so until somebody adds something. That one machine is one host is no surprise.
fn domain_problem(view: &ClusterView, pool: &PoolInfo) -> Option<Problem> {
    let apart = placement::apart(view, pool.id);
    let is_one_machine = apart.wanted == FailureDomain::Host && apart.parts <= 1;
    if apart.is_met() || !apart.is_impossible() || is_one_machine {
        return None;
    }
    let (name, word, many) = (&pool.name, apart.wanted.word(), placement::plural(apart.wanted));
    let say = match apart.wanted {
        FailureDomain::Osd | FailureDomain::Host => String::new(),
        _ => format!(", set the OSDs' locations (`ashlar osd place ID --{word} NAME`)"),
    };
    Some(Problem {
        what: format!(
            "pool {name} needs {} on different {many}, but eligible OSDs exist in only {}",
            apart.members(),
            apart.parts
        ),
        means: format!("the failure of one {word} may destroy more than one copy, or lost copies cannot be rebuilt"),
        what_to_do: format!(
            "add OSDs on more {many}{say}, or use a smaller failure domain: `ashlar pool set {name} \
             --failure-domain osd`"
        ),
    })
}

fn down_osd(osd: &OsdInfo, view: &ClusterView) -> Problem {
    let id = osd.id;
    let pgs = placement::copies_on(view, id);
    let start = format!("run `ashlar osd start {}`, or start the OSD's service on its host", id.0);
    let remove = format!("`ashlar osd remove {}`", id.0);
    let means = match pgs {
        0 => "it holds no data".to_owned(),
        pgs => format!("{pgs} placement groups are missing a copy"),
    };
    let (what, what_to_do) = match placement::place(view, id).out {
        _ if osd.boot.0 == 0 => {
            (format!("{id} was never started"), format!("{start}; if it is not needed, run {remove}"))
        }
        Some(Out::Silent) => (
            format!("{id} was marked out because it was down for too long; its data is rebuilt on other OSDs"),
            format!(
                "{start}, and it will receive data again; if its disk is lost, run {remove} once it holds no copies"
            ),
        ),
        Some(_) if pgs == 0 => (format!("{id} is empty and down"), format!("remove it from the cluster with {remove}")),
        _ => {
            let advice = match Maintenance::all(view).iter().find(|host| host.osds.contains(&id)) {
                Some(host) => {
                    format!("{} Its data is not rebuilt until then. When the work is done, {start}", host.sentence())
                }
                None => format!("{start}; check its log to see why it stopped"),
            };
            (format!("{id} is down"), advice)
        }
    };
    Problem { what, means, what_to_do }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::{self as placed, set_place};
    use ashlar_types::layout::Turnover;
    use ashlar_types::scrub::{PgScrub, ScrubReport};
    use ashlar_types::{BootId, Epoch, Name, PoolId};

    fn view(in_sync: &[u32], up: &[u32]) -> ClusterView {
        let mut view = ClusterView::default();
        for id in 1..=3 {
            let info = OsdInfo {
                id: OsdId(id),
                boot: BootId(7),
                up: up.contains(&id),
                address: String::new(),
                host: String::new(),
                capacity: 0,
            };
            view.osds.insert(OsdId(id), info);
        }
        let name = Name::new("default").expect("a name");
        let pool = PoolInfo { id: PoolId(1), name, replicas: 3, min_size: 2, pg_count: 1 };
        view.pools.insert(PoolId(1), pool);
        let pg = PgId { pool: PoolId(1), index: 0 };
        let config = PgConfig {
            pg,
            epoch: Epoch(1),
            members: vec![OsdId(1), OsdId(2), OsdId(3)],
            in_sync: in_sync.iter().map(|id| OsdId(*id)).collect(),
            primary: in_sync.first().map(|id| OsdId(*id)),
            primary_boot: BootId(7),
            min_size: 2,
        };
        view.pgs.insert(pg, config);
        view
    }

    #[test]
    fn a_healthy_cluster_has_no_problems() {
        let view = view(&[1, 2, 3], &[1, 2, 3]);
        assert_eq!(problems(&view), vec![]);
        assert_eq!(summarize(&view), PgSummary { total: 1, active: 1, ..PgSummary::default() });
    }

    #[test]
    fn a_lost_osd_is_named_with_what_to_do() {
        let view = view(&[1, 2], &[1, 2]);
        let problems = problems(&view);
        assert_eq!(summarize(&view).degraded, 1);
        assert!(problems[0].what_to_do.contains("osd.3"), "{problems:?}");
        assert!(problems.iter().any(|p| p.what == "osd.3 is down"));
    }

    #[test]
    fn moving_data_is_no_problem() {
        let mut view = view(&[1, 2, 3], &[1, 2, 3]);
        let info = OsdInfo { id: OsdId(4), ..view.osds[&OsdId(3)].clone() };
        view.osds.insert(OsdId(4), info);
        let pg = PgId { pool: PoolId(1), index: 0 };
        view.pgs.get_mut(&pg).expect("there").members.push(OsdId(4));
        view.turnovers.insert(pg, Turnover { leaving: [OsdId(1)].into(), since: [(OsdId(4), Epoch(1))].into() });
        assert_eq!((problems(&view), summarize(&view).active), (vec![], 1));
    }

    #[test]
    fn a_domain_that_cannot_be_met_is_a_problem_but_not_on_one_machine() {
        let of = |hosts: &[&str], wanted| problems(&placed::view(hosts, 2, wanted));
        assert_eq!(of(&["a", "a"], FailureDomain::Host), vec![]);
        assert_eq!(of(&["a", "b"], FailureDomain::Host), vec![]);
        let racks = of(&["a", "b"], FailureDomain::Rack);
        assert!(racks.len() == 1 && racks[0].what_to_do.contains("ashlar osd place ID --rack NAME"), "{racks:?}");
    }

    #[test]
    fn maintenance_is_no_problem_and_changes_the_advice_for_its_own_osds_only() {
        let mut view = placed::view(&["a", "b", "c", "d"], 2, FailureDomain::Host);
        view.layout.as_mut().expect("a layout").operations.maintenance.insert("c".into(), 60);
        assert_eq!(problems(&view), vec![]);
        view.osds.values_mut().skip(2).for_each(|osd| osd.up = false);
        let down = problems(&view);
        assert!(down[0].what_to_do.starts_with("c is in maintenance until 1970-01-01 00:01:00"), "{down:?}");
        assert!(!down[1].what_to_do.contains("maintenance"), "{down:?}");
    }

    #[test]
    fn an_osd_that_was_given_up_is_told_as_such() {
        let mut view = placed::view(&["a", "b", "c"], 2, FailureDomain::Host);
        view.osds.get_mut(&OsdId(3)).expect("there").up = false;
        let what = |view: &ClusterView| problems(view)[0].what.clone();
        assert_eq!(what(&view), "osd.3 is down");
        set_place(&mut view, 3, |place| place.out = Some(Out::Silent));
        assert!(what(&view).contains("marked out"));
        set_place(&mut view, 3, |place| place.out = Some(Out::Asked));
        assert_eq!(what(&view), "osd.3 is empty and down");
    }

    #[test]
    fn what_a_scrub_could_not_mend_is_a_problem_with_the_name_of_its_pg() {
        let mut view = view(&[1, 2, 3], &[1, 2, 3]);
        let pg = PgId { pool: PoolId(1), index: 0 };
        let report = |mismatches, repaired_blocks| ScrubReport {
            number: 1,
            deep: true,
            ended_at: 0,
            copies: 3,
            chunks: 1,
            mismatches,
            bad_blocks: 2,
            repaired_blocks,
        };
        let mut after = |report| {
            view.scrubs.insert(pg, PgScrub { wish: None, last: Some(report), last_deep: Some(report) });
            problems(&view)
        };
        assert_eq!(after(report(0, 2)), vec![]);
        let differ = after(report(1, 2));
        assert!(differ.len() == 1 && differ[0].what == "copies differ in 1 chunks of pg.1.0", "{differ:?}");
        assert!(differ[0].what_to_do.contains("--pg pg.1.0"));
        let damaged = after(report(0, 1));
        assert!(damaged.len() == 1 && damaged[0].what == "1 damaged blocks are left in pg.1.0", "{damaged:?}");
    }

    #[test]
    fn below_min_size_and_no_primary_come_first() {
        assert_eq!(summarize(&view(&[1], &[1])).below_min_size, 1);
        assert_eq!(summarize(&view(&[1, 2], &[2])).without_primary, 1);
        assert!(problems(&view(&[1], &[1]))[0].means.contains("writes"));
    }
}
