//! The progress and the age of the scrubs of some PGs.

use ashlar_types::PgId;
use ashlar_types::view::ClusterView;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct ScrubAge {
    /// The PGs that have never had a scrub of this depth.
    pub never: usize,
    /// When the least recent scrub of the others ended.
    pub oldest_at: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct ScrubSummary {
    pub pgs: usize,
    /// The PGs whose scrub is queued or running.
    pub to_go: usize,
    pub deep_to_go: usize,
    /// Of those, the PGs that first need a primary or the end of a recovery.
    pub blocked: usize,
    /// A deep scrub counts as a light one too.
    pub light: ScrubAge,
    pub deep: ScrubAge,
}

pub fn summarize(view: &ClusterView, pgs: impl Iterator<Item = PgId>) -> ScrubSummary {
    let mut sum = ScrubSummary::default();
    for pg in pgs {
        let scrub = view.scrubs.get(&pg).copied().unwrap_or_default();
        sum.pgs += 1;
        if let Some(request) = scrub.wish {
            sum.to_go += 1;
            sum.deep_to_go += usize::from(request.deep);
            sum.blocked += usize::from(is_blocked(view, pg));
        }
        for (age, deep) in [(&mut sum.light, false), (&mut sum.deep, true)] {
            match scrub.ended_at(deep) {
                Some(at) => age.oldest_at = Some(age.oldest_at.unwrap_or(at).min(at)),
                None => age.never += 1,
            }
        }
    }
    sum
}

/// A PG is scrubbed once it has a primary and has finished recovery.
pub fn is_blocked(view: &ClusterView, pg: PgId) -> bool {
    let Some(config) = view.pgs.get(&pg) else { return false };
    config.primary.is_none() || config.joining().any(|member| view.osds.get(&member).is_some_and(|osd| osd.up))
}
