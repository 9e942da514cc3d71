//! Describes jobs to operators.

use super::{JobRecord, NO_GATEWAY};
use crate::state::{ClusterState, Outcome, not_found};
use ashlar_types::JobId;
use ashlar_types::control::ControlReply;
use ashlar_types::job::{JobInfo, JobState};

impl ClusterState {
    pub(in crate::state) fn job_reply(&self, job: JobId) -> Outcome {
        let job = self.volumes.jobs.get(job).ok_or_else(|| not_found("job", job))?;
        Ok(ControlReply::Job(Box::new(self.job_info(job))))
    }

    pub(in crate::state) fn job_list(&self) -> Outcome {
        let mut jobs: Vec<JobInfo> = self.volumes.jobs.all.values().map(|job| self.job_info(job)).collect();
        jobs.sort_by_key(|job| job.id);
        Ok(ControlReply::Jobs(jobs))
    }

    pub(super) fn job_info(&self, job: &JobRecord) -> JobInfo {
        let state = match &job.worker {
            _ if job.has_failed() => JobState::Failed,
            _ if job.ending.is_some() => JobState::Ending,
            _ if job.paused || self.is_in_bin(job.volume) => JobState::Paused,
            Some(worker) if worker.active => JobState::Running,
            _ => JobState::Waiting,
        };
        let backing = self.backing(job.volume);
        JobInfo {
            id: job.id,
            kind: job.kind,
            volume: backing.replaces().unwrap_or(backing.id),
            volume_name: self.describe(backing).name.clone(),
            state,
            position: self.move_position(backing, job.position, job.total),
            total: job.total,
            filled: job.filled(),
            rate: job.rate,
            gateway: job.worker.as_ref().map(|worker| worker.gateway.clone()),
            trouble: self.job_trouble(job),
            paused: job.paused,
            waits_for: self.job_obstacle(job),
        }
    }

    /// The worker's last error, with what it cannot know: deleted snapshots of a clone free no space while it is flattened.
    fn job_trouble(&self, job: &JobRecord) -> Option<String> {
        let Some(trouble) = &job.trouble else { return self.move_trouble(self.backing(job.volume)) };
        let is_in_the_way = job.kind.flattens() && self.has_merge_held_back(job.volume);
        let also = if is_in_the_way { "; the space of deleted snapshots is freed when this job ends" } else { "" };
        Some(format!("{trouble}{also}"))
    }

    /// What the job waits for. An operator has to act only if the volume is in the bin, or if no gateway runs.
    fn job_obstacle(&self, job: &JobRecord) -> Option<String> {
        if job.has_failed() {
            return None;
        }
        if job.ending.is_some() {
            return self.backing(job.volume).barrier.map(|barrier| self.waiting_for(barrier));
        }
        if self.is_in_bin(job.volume) {
            return Some("its volume to be restored from the bin".to_owned());
        }
        if job.paused {
            return None;
        }
        let gateway = || job.worker.is_none().then(|| NO_GATEWAY.to_owned());
        self.job_waits_for(job).or_else(gateway)
    }
}
