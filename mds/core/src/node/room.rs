//! No copy takes the last space of a pool's guests. The leader refuses a move or a flatten job that does not fit above a
//! margin, and holds a running one back as soon as its rest no longer fits. It needs no log entry for that: the worker
//! is told that it has lost the job, and nobody gets it until there is room.

use super::MetadataNode;
use crate::state::CopySize;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::job::{JobInfo, JobState};
use ashlar_types::{Duration, JobId, PoolId, Tick, format_bytes};
use std::collections::BTreeMap;

/// Copies leave one part in this many of each OSD free.
const MARGIN_PARTS: u64 = 20;
/// A review visits every job, and OSDs report no more often.
const REVIEW_PERIOD: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Room {
    held: BTreeMap<JobId, Held>,
    next_review: Tick,
}

struct Held {
    size: CopySize,
    /// The pool's room, if the job would not fit even alone.
    room: Option<u64>,
}

impl MetadataNode {
    /// The bytes that copies may still write to the pool. `None` until its OSDs have reported.
    pub(super) fn room_for_copies(&self, pool: PoolId) -> Option<u64> {
        self.state.room_of_pool(pool, |osd| {
            let usage = self.usage_after_purge(osd, self.detector.heard_of(osd)?.usage?);
            let own = usage.free.saturating_sub(usage.unfilled).saturating_sub(usage.total / MARGIN_PARTS);
            Some(own.min(usage.host.map_or(u64::MAX, |host| host.available)))
        })
    }

    pub(super) fn check_room_for_copies(&self, request: &ControlRequest) -> Result<(), ControlError> {
        let blocks = self.ledger.layer_blocks();
        for size in self.state.requested_copies(request, blocks).into_iter().filter(|size| size.bytes > 0) {
            // The job waits later, if the reports then show no room.
            let Some(room) = self.room_for_copies(size.pool) else { continue };
            let others =
                self.state.running_copies(blocks).into_values().filter(|it| it.pool == size.pool && it.is_influx);
            let promised = others.map(|it| it.bytes).fold(0, u64::saturating_add).min(room);
            if size.bytes > room - promised {
                let (lack, advice) = self.describe_lack(&size, room - promised, None);
                let others = if promised > 0 { " beside the running moves" } else { "" };
                return Err(ControlError::Limit(format!("{lack}{others}; {advice}")));
            }
        }
        Ok(())
    }

    fn describe_lack(&self, size: &CopySize, room: u64, job: Option<JobId>) -> (String, String) {
        let (pool, advice) = self.state.room_advice(size.pool, job);
        let (name, needed, room) = (&size.name, format_bytes(size.bytes), format_bytes(room));
        let margin = format!("above the {} % that copies leave to guests", 100 / MARGIN_PARTS);
        (
            format!("the copy of volume {name} needs {needed} more in pool {pool}, which has room for {room} {margin}"),
            advice,
        )
    }

    /// Older jobs get the room first, so that two jobs never both stop halfway when one could end.
    fn review_room(&mut self) {
        if self.now < self.room.next_review {
            return;
        }
        let (mut held, mut pools) = (BTreeMap::new(), BTreeMap::new());
        for (job, size) in self.state.running_copies(self.ledger.layer_blocks()) {
            let pool = pools.entry(size.pool).or_insert_with(|| self.room_for_copies(size.pool).map(|all| (all, all)));
            let Some((all, left)) = pool else { continue };
            match left.checked_sub(size.bytes) {
                Some(rest) => *left = rest,
                None => drop(held.insert(job, Held { room: (size.bytes > *all).then_some(*all), size })),
            }
        }
        self.room = Room { held, next_review: self.now + REVIEW_PERIOD };
    }

    pub(super) fn lacks_room(&mut self, job: JobId) -> bool {
        self.review_room();
        self.room.held.contains_key(&job)
    }

    /// Refuses the requests of a worker whose job is held back.
    pub(super) fn check_worker_has_room(&mut self, request: &ControlRequest) -> Result<(), ControlError> {
        use ControlRequest as R;
        let (R::JobGrant { job, .. } | R::JobProgress { job, .. } | R::JobDone { job, .. }) = request else {
            return Ok(());
        };
        // The end of a job only frees space, but a cutover needs the new reservation.
        if self.lacks_room(*job)
            && (self.room.held[job].size.is_before_cutover || !matches!(request, R::JobDone { .. }))
        {
            return Err(ControlError::NotFound { what: "room for".to_owned(), name: job.to_string() });
        }
        Ok(())
    }

    pub(super) fn with_held_jobs(&mut self, mut jobs: Vec<JobInfo>) -> Vec<JobInfo> {
        self.review_room();
        for job in jobs.iter_mut().filter(|job| matches!(job.state, JobState::Running | JobState::Waiting)) {
            let Some(Held { size, room }) = self.room.held.get(&job.id) else { continue };
            let lack = room.map(|room| self.describe_lack(size, room, Some(job.id)));
            (job.state, job.gateway) = (JobState::Waiting, None);
            job.trouble = lack.map(|(lack, advice)| format!("the pool is full for it: {lack}; {advice}"));
            job.waits_for =
                Some(if room.is_some() { "room in its pool" } else { "older jobs that need the room" }.to_owned());
        }
        jobs
    }
}
