//! How far a pool grows and which of its placement groups have split, for the commands that show it.

use ashlar_types::PgId;
use ashlar_types::split::{PgTarget, Split, parent_of};
use ashlar_types::view::{ClusterView, PoolInfo};
use serde::Serialize;
use std::collections::BTreeSet;

pub fn target(view: &ClusterView, pool: &PoolInfo) -> PgTarget {
    let target = view.layout.as_ref().and_then(|layout| layout.pg_targets.get(&pool.id));
    target.copied().unwrap_or(PgTarget { count: pool.pg_count, is_fixed: false })
}

pub fn describe(view: &ClusterView, pool: &PoolInfo) -> String {
    let (now, PgTarget { count, is_fixed }) = (pool.pg_count, target(view, pool));
    let why = if is_fixed { "set by --pgs" } else { "automatic" };
    if count <= now {
        return format!("{now} ({why})");
    }
    let next = parent_of(PgId { pool: pool.id, index: now });
    let waits = if view.layout.as_ref().is_some_and(|layout| layout.is_paused) {
        "; paused until `ashlar balance resume`".to_owned()
    } else if view.pgs.get(&next).is_some_and(|config| config.joining().next().is_some()) {
        format!("; waiting until {next} is in sync")
    } else {
        String::new()
    };
    format!("{now}, growing to {count} ({why}){waits}")
}

/// Those of which it is a half, oldest first.
fn own_splits(view: &ClusterView, pg: PgId) -> impl Iterator<Item = Split> + '_ {
    view.splits_of(pg).filter(move |split| split.parent == pg || split.child == pg)
}

pub fn describe_splits(view: &ClusterView, pg: PgId) -> String {
    let line = |Split { parent, child, epoch }| format!("split   {child} was split from {parent} at {epoch}\n");
    own_splits(view, pg).map(line).collect()
}

pub fn splits_json(view: &ClusterView, pg: PgId) -> Vec<SplitJson> {
    let of = |s: Split| SplitJson { parent: s.parent.to_string(), child: s.child.to_string(), epoch: s.epoch.0 };
    own_splits(view, pg).map(of).collect()
}

/// These PGs, and those that were split from them after `before`.
pub fn with_children(before: &ClusterView, now: &ClusterView, pgs: &[PgId]) -> Vec<PgId> {
    let mut all: BTreeSet<PgId> = pgs.iter().copied().collect();
    for child in now.splits.keys().filter(|child| !before.splits.contains_key(child)) {
        if all.contains(&parent_of(*child)) {
            all.insert(*child);
        }
    }
    all.into_iter().collect()
}

#[derive(Serialize)]
pub struct SplitJson {
    parent: String,
    child: String,
    epoch: u32,
}
