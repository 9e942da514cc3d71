//! Jobs fill clones with the data of their bases, and eager volumes with zeroes
//! (docs/internals/replication.md#layers-and-jobs). A worker is a gateway process with an attachment of its own.
//!
//! Z1: a volume has at most one job, and a deleted one or a former backing has none. A move's job is its target's (arrival.rs).
//! Z2: a worker is granted its layers only after the barrier that fences the previous workers has passed.
//! Z3: the lowest layer of a clone is not merged away while the clone is flattened.
//! Z4: a flattened clone keeps its origin until all its PGs have passed the first stack without it, because older
//!     grants still lead there.
//!
//! Only the leader knows whether a worker is alive (node/work.rs). Here, one worker simply replaces another.

mod status;
mod worker;

use crate::state::volumes::admit::Operation;
use crate::state::volumes::backing::Backing;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, invalid, limit, not_found, unavailable, wrong_state};
use ashlar_types::control::{BaseLayer, ControlError, Provision};
use ashlar_types::job::{JobKind, Migration, Shrink};
use ashlar_types::{
    AttachmentId, BLOCK_BYTES, BootId, JobId, LayerId, Name, PoolId, SessionId, StackRevision, VolumeId,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const JOBS_MAX: usize = 10_000;
/// What a job without a worker waits for.
pub(crate) const NO_GATEWAY: &str = "a gateway";
/// At a lower rate, a worker would wait seconds for each write.
const RATE_MIN: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum End {
    Done,
    GivenUp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Worker {
    attachment: AttachmentId,
    pub(in crate::state) session: SessionId,
    pub(in crate::state) gateway: String,
    pub(in crate::state) boot: BootId,
    /// Z2
    active: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct JobRecord {
    pub(in crate::state) id: JobId,
    pub(in crate::state) kind: JobKind,
    pub(in crate::state) volume: VolumeId,
    position: u64,
    total: u64,
    /// The bytes that earlier workers have written. `filled` has those of the present one.
    filled_before: u64,
    filled: u64,
    rate: Option<u64>,
    paused: bool,
    pub(in crate::state) trouble: Option<String>,
    pub(in crate::state) worker: Option<Worker>,
    /// Set while the job waits for the barrier that fences its last worker.
    ending: Option<End>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Jobs {
    next: u64,
    /// Z1
    all: BTreeMap<VolumeId, JobRecord>,
}

impl Default for Jobs {
    fn default() -> Jobs {
        Jobs { next: 1, all: BTreeMap::new() }
    }
}

impl JobRecord {
    /// A failed job is kept only to show its error, and a new job may replace it.
    fn has_failed(&self) -> bool {
        matches!(self.kind, JobKind::Shrink(Shrink { failed: true, .. }))
    }

    /// The move that this job performs, unless it was cancelled.
    pub(in crate::state) fn migration(&self) -> Option<Migration> {
        match self.kind {
            JobKind::Migrate(migration) if self.ending != Some(End::GivenUp) => Some(migration),
            _ => None,
        }
    }

    pub(super) fn goes_to(&self, pool: PoolId) -> bool {
        self.migration().is_some_and(|migration| migration.pool == pool)
    }

    pub(in crate::state) fn is_paused(&self) -> bool {
        self.paused
    }

    /// The bytes of the range that it has not reached. Zero once it is ending.
    pub(super) fn range_left(&self) -> u64 {
        if self.ending.is_some() { 0 } else { self.total - self.position }
    }

    pub(in crate::state) fn total(&self) -> u64 {
        self.total
    }

    /// The bytes that all its workers have written.
    pub(in crate::state) fn filled(&self) -> u64 {
        self.filled_before.saturating_add(self.filled)
    }

    /// A shrink's worker is the process that has the volume attached.
    fn is_shrink(&self) -> bool {
        matches!(self.kind, JobKind::Shrink(_))
    }
}

impl Jobs {
    pub(in crate::state) fn next_id(&mut self) -> JobId {
        self.next += 1;
        JobId(self.next - 1)
    }

    /// The job of a volume that migrates goes on under its new id, with so many bytes to do.
    pub(in crate::state) fn hand_over(&mut self, from: VolumeId, to: VolumeId, total: u64) {
        let job = self.all.remove(&from).expect("the caller looked it up");
        self.all.insert(to, JobRecord { volume: to, total, ..job });
    }

    /// The job of a move goes on with another layer, of at least `total` bytes. Returns what it has written so far.
    pub(super) fn start_over(&mut self, volume: VolumeId, total: u64) -> u64 {
        let job = self.all.get_mut(&volume).expect("the caller looked it up");
        (job.position, job.total) = (0, job.total.max(total));
        job.filled()
    }

    /// The job's next worker reports at once that it is done.
    pub(super) fn leave_nothing_to_do(&mut self, volume: VolumeId) {
        let job = self.all.get_mut(&volume).expect("the caller looked it up");
        job.total = job.total.max(BLOCK_BYTES.into());
        job.position = job.total;
    }

    pub(in crate::state) fn of(&self, volume: VolumeId) -> Option<&JobRecord> {
        self.all.get(&volume).filter(|job| !job.has_failed())
    }

    pub(super) fn of_mut(&mut self, volume: VolumeId) -> Option<&mut JobRecord> {
        self.all.get_mut(&volume).filter(|job| !job.has_failed())
    }

    pub(in crate::state) fn all(&self) -> impl Iterator<Item = &JobRecord> {
        self.all.values().filter(|job| !job.has_failed())
    }

    pub(in crate::state) fn get(&self, id: JobId) -> Option<&JobRecord> {
        self.all.values().find(|job| job.id == id)
    }

    fn get_mut(&mut self, id: JobId) -> Option<&mut JobRecord> {
        self.all.values_mut().find(|job| job.id == id)
    }
}

impl ClusterState {
    /// The parent layer that new grants of the volume read from.
    pub(in crate::state) fn base_of(&self, backing: &Backing) -> Option<BaseLayer> {
        backing.origin.filter(|_| !self.is_flattened(backing.id))
    }

    fn is_flattened(&self, volume: VolumeId) -> bool {
        let is_done = |job: &JobRecord| job.kind.flattens() && job.ending == Some(End::Done);
        self.volumes.jobs.of(volume).is_some_and(is_done)
    }

    pub(in crate::state) fn is_eager(&self, volume: VolumeId) -> bool {
        self.backings().get(&volume).is_some_and(|backing| backing.is_eager)
    }

    /// Z3
    pub(in crate::state) fn is_being_filled(&self, volume: VolumeId, layer: LayerId) -> bool {
        let is_flattening = self.volumes.jobs.of(volume).is_some_and(|job| job.kind.flattens());
        is_flattening && self.volumes.layers[&layer].parent.is_none() && self.backing(volume).arrival.is_none()
    }

    /// The job that copies a volume's snapshots before its cutover.
    pub(in crate::state) fn copy_job_of(&self, source: VolumeId) -> Option<&JobRecord> {
        self.volumes.jobs.of(self.target_of(source)?)
    }

    /// A volume that is moving may be zeroed too; the move counts then.
    pub(super) fn job_of(&self, volume: VolumeId) -> Option<&JobRecord> {
        self.copy_job_of(volume).or_else(|| self.volumes.jobs.of(volume))
    }

    /// The attachment of the volume's worker, if it has one of its own.
    pub(in crate::state) fn worker_attachment(&self, volume: VolumeId) -> Option<AttachmentId> {
        let job = self.volumes.jobs.of(volume).filter(|job| !job.is_shrink())?;
        Some(job.worker.as_ref()?.attachment)
    }

    pub(in crate::state) fn volume_flatten(&mut self, name: &Name, rate: Option<u64>) -> Outcome {
        let volume = self.usable_volume(name)?;
        check_rate(rate)?;
        if let Some(job) =
            self.job_of(volume.id()).filter(|job| job.kind.flattens() && job.ending != Some(End::GivenUp))
        {
            return self.job_reply(job.id);
        }
        self.admit(volume, Operation::Flatten)?;
        let backing = self.backing_of(volume);
        let Some(origin) = backing.origin else {
            return Err(wrong_state(format!("cannot flatten volume {name}: it is not a clone")));
        };
        if backing.stack_revision == StackRevision(u32::MAX) {
            return Err(limit(format!("volume {name} has reached the maximum stack revision")));
        }
        self.check_room_for_jobs()?;
        self.check_base(volume, "flatten")?;
        let (volume, total) = (volume.id(), whole_blocks(origin.size));
        self.give_base(volume);
        let id = self.begin_job(JobKind::Flatten, volume, 0, total, rate);
        self.job_reply(id)
    }

    pub(in crate::state) fn has_job(&self, volume: VolumeId) -> bool {
        self.job_of(volume).is_some()
    }

    pub(in crate::state) fn check_room_for_jobs(&self) -> Result<(), ControlError> {
        match self.volumes.jobs.all().count() >= JOBS_MAX {
            true => Err(unavailable(format!("the cluster has reached the limit of {JOBS_MAX} jobs"))),
            false => Ok(()),
        }
    }

    /// Replaces a failed job, if the volume has one.
    pub(in crate::state) fn begin_job(
        &mut self,
        kind: JobKind,
        volume: VolumeId,
        position: u64,
        total: u64,
        rate: Option<u64>,
    ) -> JobId {
        let id = self.volumes.jobs.next_id();
        let job = JobRecord {
            id,
            kind,
            volume,
            position,
            total,
            filled_before: 0,
            filled: 0,
            rate,
            paused: false,
            trouble: None,
            worker: None,
            ending: None,
        };
        self.volumes.jobs.all.insert(volume, job);
        id
    }

    // ---- eager volumes

    /// Whether a volume can be made eager.
    pub(in crate::state) fn check_eager(&self, volume: &Volume) -> Result<(), ControlError> {
        if self.base_of(self.backing_of(volume)).is_some() {
            let way = "run `volume flatten` first";
            return Err(wrong_state(format!(
                "volume {} is a clone, and zeroing would hide its parent's data; {way}",
                volume.name
            )));
        }
        self.admit(volume, Operation::MakeEager)?;
        if self.volumes.jobs.of(volume.id()).is_some() { Ok(()) } else { self.check_room_for_jobs() }
    }

    /// The caller has checked it, and reserves its space.
    pub(in crate::state) fn set_eager(&mut self, volume: VolumeId, is_eager: bool) {
        let was_eager = std::mem::replace(&mut self.backing_mut(volume).is_eager, is_eager);
        if !is_eager {
            if was_eager && self.volumes.jobs.of(volume).is_some_and(|job| job.kind == JobKind::Zero) {
                self.drop_job(volume);
            }
        } else if !was_eager {
            self.zero_from(volume, 0);
        }
    }

    /// An eager volume has another size or another top layer: what was never written from there on is to be written. Without effect on others.
    /// One that has migrated gets its zeroes when it is flattened: they would hide what it still reads in the old pool.
    pub(in crate::state) fn zero_from(&mut self, volume: VolumeId, position: u64) {
        if !self.is_eager(volume) || self.backing(volume).origin.is_some() {
            return;
        }
        let total = whole_blocks(self.volumes.table[&volume].size);
        let position = (position - position % u64::from(BLOCK_BYTES)).min(total);
        match self.volumes.jobs.of_mut(volume) {
            // Its worker knows the old size; another one goes on.
            Some(job) => {
                (job.position, job.total, job.ending) = (job.position.min(position), total, None);
                self.end_worker(volume);
            }
            None if position < total => {
                self.begin_job(JobKind::Zero, volume, position, total, None);
            }
            None => {}
        }
    }

    // ---- operators

    pub(in crate::state) fn job_set(&mut self, job: JobId, rate: Option<u64>, paused: bool) -> Outcome {
        check_rate(rate)?;
        let record = self.volumes.jobs.get_mut(job).ok_or_else(|| not_found("job", job))?;
        if record.is_shrink() {
            return Err(invalid(format!("{job} shrinks a volume: it can be cancelled, but not paused or throttled")));
        }
        (record.rate, record.paused) = (rate, paused);
        let volume = record.volume;
        if paused {
            self.end_worker(volume);
        }
        self.job_reply(job)
    }

    pub(in crate::state) fn job_cancel(&mut self, job: JobId) -> Outcome {
        let record = self.volumes.jobs.get(job).ok_or_else(|| not_found("job", job))?;
        if record.ending == Some(End::Done) {
            return Err(wrong_state(format!("{job} is already done and is finishing")));
        }
        let (kind, volume, is_shrink) = (record.kind, record.volume, record.is_shrink());
        if is_shrink {
            // Its gateway hears of it with the next that it says, and serves the volume as it was.
            self.volumes.jobs.all.remove(&volume);
            return self.done();
        }
        let backing = self.backing(volume);
        if self.external_source(backing).is_some() {
            return Err(wrong_state(format!(
                "cannot cancel {job}: volume {} would depend on its source for good; pause the job, or delete the \
                 volume with all that was written to it",
                self.describe(backing).name
            )));
        }
        if backing.tail().is_some() {
            return Err(wrong_state(format!(
                "cannot cancel {job}: volume {} and its snapshots are already in the new pool, and only its last \
                 changes are being copied; {}",
                self.describe(backing).name,
                self.way_out(job, backing)
            )));
        }
        if let Some(source) = backing.replaces() {
            self.give_up_move(source);
            return self.done();
        }
        if kind == JobKind::Zero {
            // It has its space reserved all the same.
            self.backing_mut(volume).is_eager = false;
        }
        self.end_job(job, End::GivenUp);
        self.done()
    }

    /// The command with which an operator gets rid of this job of the volume.
    pub(super) fn way_out(&self, job: JobId, backing: &Backing) -> String {
        let Some(origin) = backing.origin.filter(|_| backing.tail().is_some()) else {
            return format!("run `ashlar job cancel {job}`");
        };
        let (name, from) = (&self.describe(backing).name, self.backing(origin.volume).pool);
        match self.copy_job_of(backing.id) {
            Some(next) => format!("wait for {}, which moves the volume on", next.id),

            None if from == backing.pool => {
                format!("move it elsewhere with `ashlar volume migrate {name} --pool POOL`")
            }
            None => format!("move it back with `ashlar volume migrate {name} --pool {}`", self.last_pool_name(from)),
        }
    }

    // ---- ends

    /// What is left to do is not needed any more.
    pub(super) fn skip_rest_of_job(&mut self, volume: VolumeId) {
        if let Some(job) = self.volumes.jobs.of(volume).filter(|job| job.ending.is_none()) {
            self.end_job(job.id, End::Done);
        }
    }

    fn end_job(&mut self, job: JobId, how: End) {
        let record = self.volumes.jobs.get_mut(job).expect("the caller looked it up");
        record.ending = Some(how);
        let volume = record.volume;
        if self.is_flattened(volume) {
            self.join_tail(volume);
            // Z4
            self.backing_mut(volume).stack_revision.0 += 1;
            self.raise_floor(volume, |_| {});
        }
        self.end_worker(volume);
        if self.backing(volume).barrier.is_none() {
            self.finish_job(volume);
        }
    }

    /// Continues the volume's job after its barrier has passed.
    pub(in crate::state) fn continue_job(&mut self, volume: VolumeId) {
        let Some(job) = self.volumes.jobs.of_mut(volume) else { return };
        if let Some(worker) = &mut job.worker {
            worker.active = true;
        }
        match job.ending {
            Some(_) => self.finish_job(volume),
            None => self.advance_move(volume),
        }
    }

    fn finish_job(&mut self, volume: VolumeId) {
        let is_flattened = self.is_flattened(volume);
        self.volumes.jobs.all.remove(&volume);
        if is_flattened {
            self.wipe_plain_ancestors(volume);
            self.release_origin(volume);
        }
        self.revise_merges(volume);
    }

    /// Z4: no PG serves a stack that needs the origin any more.
    pub(in crate::state) fn release_origin(&mut self, volume: VolumeId) {
        let origin = self.backing_mut(volume).origin.take().expect("Z4");
        self.end_arrival(volume);
        self.clone_gone(volume, origin);
        self.zero_from(volume, 0);
    }

    /// The volume is being deleted, has left this backing, or needs no job any more.
    pub(in crate::state) fn drop_job(&mut self, volume: VolumeId) {
        self.end_worker(volume);
        self.volumes.jobs.all.remove(&volume);
    }

    pub(in crate::state) fn assert_jobs(&self) {
        let mut ids = BTreeSet::new();
        for (id, job) in &self.volumes.jobs.all {
            let backing = self.backings().get(id).expect("Z1: the volume of a job exists");
            assert!(*id == job.volume, "a job is filed where it belongs");
            let id = job.id;
            assert!(ids.insert(id) && id.0 < self.volumes.jobs.next, "{id} was given out once");
            let is_target = backing.replaces().is_some();
            assert!(
                !backing.floor.closed && backing.has_volume() != is_target,
                "Z1: {} has no job any more",
                backing.id
            );
            assert!(job.position <= job.total, "{id} is within its volume");
            assert!(job.ending.is_none() || job.worker.is_none(), "what ends has no worker");
            assert!(job.ending.is_none() || backing.barrier.is_some(), "{id} ends with a barrier");
            match &job.kind {
                JobKind::Flatten => assert!(backing.origin.is_some(), "Z4: {} stands on something", backing.id),
                JobKind::Migrate(to) => {
                    let has_arrived = to.pool == backing.pool && !is_target;
                    assert!(!has_arrived || backing.origin.is_some(), "Z4: {} has left something", backing.id)
                }
                JobKind::Zero => assert!(
                    self.is_eager(backing.id) || job.ending == Some(End::GivenUp),
                    "zeroes are written to eager volumes"
                ),
                JobKind::Shrink(shrink) => self.assert_shrink(&self.volumes.table[&backing.id], shrink),
            }
            if let Some(worker) = &job.worker {
                assert!(worker.attachment.0 < self.next.attachment && worker.session.0 < self.next.session, "A1");
                assert!(worker.active || backing.barrier.is_some(), "Z2: a worker waits for a floor");
                assert!(!self.is_in_bin(backing.id), "B1: nobody works on {} in the bin", backing.id);
                assert!(worker.attachment >= backing.floor.oldest_attachment, "{id}'s worker isn't fenced by its age");
            }
        }
        for id in self.backings().values().filter(|backing| backing.is_eager).map(|backing| backing.id) {
            assert!(self.provision_of(id) == Provision::Eager, "{id} has its space reserved");
        }
    }
}

pub(super) fn check_rate(rate: Option<u64>) -> Result<(), ControlError> {
    match rate {
        Some(rate) if rate < RATE_MIN => Err(invalid("a job's rate must be at least 1 MiB per second".to_owned())),
        _ => Ok(()),
    }
}

pub(in crate::state) fn whole_blocks(bytes: u64) -> u64 {
    bytes.next_multiple_of(u64::from(BLOCK_BYTES))
}
