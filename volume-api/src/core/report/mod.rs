//! Applies the cluster's reports of changes that were not made through the API (docs/internals/ownership.md).
//!
//! A report may affect more records than one transaction holds. Each step therefore does what is still left to do, and only the last step
//! deletes the report. Quotas are not checked, because the change has already happened.

mod bin;
mod pool;
mod volume;

pub use bin::Binned;
pub(in crate::core) use bin::put_in_bin;
pub(crate) use volume::{creating_request, fail_creation};

use super::scheduler::Pool;
use super::{Document, Draft, State, Volume};
use ashlar_types::owner::{Event, Report};
use std::sync::Arc;
use uuid::Uuid;

impl Document for Report {
    const KIND: &'static str = "report";
    const NAME: &'static str = "Report";
    fn id(&self) -> &str {
        &self.id
    }
}

/// Returns the report to apply next.
pub fn oldest(state: &State) -> Option<&Arc<Report>> {
    state.all::<Report>().min_by_key(|report| report.revision)
}

/// Whether the report may move a volume, so that [`apply`] needs the pools to find its availability zone.
pub fn needs_pools(state: &State, report: &Report) -> bool {
    let Event::VolumeChanged(facts) = &report.event else { return false };
    state.get::<Volume>(&report.id).is_none_or(|volume| volume.pool != facts.pool.as_str())
}

/// Does one step of a report. `compute_task` is the id for a task that notifies the compute service, if there is one.
pub fn apply(draft: &mut Draft<'_>, report: &Report, pools: &[Pool], compute_task: Option<Uuid>) {
    let step = match &report.event {
        Event::VolumeChanged(facts) => volume::update(draft, &report.id, facts, pools, compute_task),
        Event::VolumeInBin => bin::set_aside(draft, &report.id),
        Event::VolumeDeleted => volume::remove(draft, &report.id),
        Event::VolumeMissing => volume::remove_missing(draft, &report.id),
        Event::PoolRenamed { from, to } => pool::rename(draft, from, to),
    };
    if step.is_ok() {
        draft.delete::<Report>(&report.id);
    }
}

/// The transaction is full, and the report needs another step.
struct Full;

fn check_room(draft: &Draft<'_>) -> Result<(), Full> {
    if draft.has_room() { Ok(()) } else { Err(Full) }
}
