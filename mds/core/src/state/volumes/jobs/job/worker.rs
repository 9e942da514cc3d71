//! Hands jobs to workers, grants them their layers, and records their progress (Z2).

use super::{End, JobRecord, Worker};
use crate::state::volumes::backing::Backing;
use crate::state::{ClusterState, Outcome, check_text, invalid, not_found};
use ashlar_types::control::{AttachGrant, BaseLayer, ControlError, ControlReply};
use ashlar_types::job::{JobInfo, JobKind, JobWork, LayerCopy};
use ashlar_types::{AttachmentId, BootId, Generation, JobId, LayerId, SessionId, VolumeId};

impl ClusterState {
    /// The jobs that a gateway may take, each with the session of the worker that it would replace.
    pub(crate) fn jobs_to_take(&self) -> impl Iterator<Item = (JobId, Option<SessionId>)> + '_ {
        let open = self.volumes.jobs.all.values().filter(|job| self.is_open(job));
        open.map(|job| (job.id, job.worker.as_ref().map(|worker| worker.session)))
    }

    /// Whether the job has work for a worker now.
    pub(in crate::state) fn is_open(&self, job: &JobRecord) -> bool {
        let rests = job.paused || self.is_in_bin(job.volume) || self.is_leaving(job.volume);
        let backing = self.backing(job.volume);
        // Q4
        let is_superseded = backing.tail().is_some() && backing.moves_to.is_some();
        job.ending.is_none() && !job.is_shrink() && !rests && !backing.is_between_layers() && !is_superseded
    }

    /// `replaces`: the worker that the job had when the leader decided.
    pub(in crate::state) fn job_take(
        &mut self,
        job: JobId,
        replaces: Option<SessionId>,
        gateway: String,
        boot: BootId,
    ) -> Outcome {
        check_text("the gateway's name", &gateway, false)?;
        if let Some((attachment, session)) = self.shrink_for(job, &gateway, boot) {
            let record = self.volumes.jobs.get_mut(job).expect("it was just found");
            if record.worker.is_some() {
                return Ok(ControlReply::JobTaken(None));
            }
            record.worker = Some(Worker { attachment, session, gateway, boot, active: true });
            return Ok(ControlReply::JobTaken(Some((job, session))));
        }
        let Some(record) = self.volumes.jobs.get(job).filter(|job| self.is_open(job)) else {
            return Ok(ControlReply::JobTaken(None));
        };
        if record.worker.as_ref().map(|worker| worker.session) != replaces {
            return Ok(ControlReply::JobTaken(None));
        }
        let volume = record.volume;
        self.end_worker(volume);
        let shared = self.backing(volume).target_worker().map(|(attachment, _)| attachment);
        let (attachment, session) =
            (shared.unwrap_or(AttachmentId(self.next.attachment)), SessionId(self.next.session));
        self.next.attachment += 1;
        self.next.session += 1;
        let active = self.backing(volume).barrier.is_none();
        let record = self.volumes.jobs.get_mut(job).expect("looked up above");
        record.worker = Some(Worker { attachment, session, gateway, boot, active });
        Ok(ControlReply::JobTaken(Some((job, session))))
    }

    /// The job stays; its worker is fenced.
    pub(in crate::state) fn end_worker(&mut self, volume: VolumeId) {
        let Some(job) = self.volumes.jobs.of_mut(volume) else { return };
        job.filled_before += std::mem::take(&mut job.filled);
        job.trouble = None;
        let is_shrink = job.is_shrink();
        // A shrink uses the attachment of the volume's clients, which must not be fenced.
        let Some(worker) = job.worker.take().filter(|_| !is_shrink) else { return };
        let generation = self.backing_mut(volume).next_worker_generation();
        self.raise_floor(volume, |floor| {
            floor.generations.insert(worker.attachment, generation);
        });
    }

    fn working(&self, job: JobId, session: SessionId) -> Result<(&JobRecord, &Worker), ControlError> {
        let found = self.volumes.jobs.get(job).and_then(|job| Some((job, job.worker.as_ref()?)));
        found
            .filter(|(_, worker)| worker.session == session)
            .ok_or_else(|| not_found("worker", format!("{session} of {job}")))
    }

    pub(in crate::state) fn job_grant(&self, job: JobId, session: SessionId) -> Outcome {
        let (job, worker) = self.working(job, session)?;
        if let Some(waiting_for) = self.job_waits_for(job) {
            return Err(ControlError::Fencing { waiting_for });
        }
        let backing = self.backing(job.volume);
        if job.is_shrink() {
            // The worker gets no grant of its own. It opens its gateway's attachment, as any client does.
            let volume = &self.volumes.table[&job.volume];
            let attachment = volume.attachments.get(&worker.attachment).expect("H1");
            let grant = self.grant(volume, attachment);
            return Ok(ControlReply::JobWork(Box::new(JobWork { job: self.job_info(job), grant })));
        }
        let lowest = self.lowest_layer(backing);
        let copy = self.layer_to_copy(backing, job.total);
        let (layers, base) = match (job.kind, &copy) {
            (_, Some((layer, source))) => {
                (vec![*layer], Some(BaseLayer { volume: source.volume, layer: source.layers[0], size: job.total }))
            }
            (JobKind::Flatten | JobKind::Migrate(_), None) => (vec![lowest], backing.origin),
            (JobKind::Zero, None) => (self.stack(backing.top), None),
            (JobKind::Shrink(_), None) => unreachable!("answered above"),
        };
        let grant = AttachGrant {
            volume: backing.id,
            first_id: self.describe(backing).stable_id.first_backing(),
            name: self.describe(backing).name.clone().into(),
            attachment: worker.attachment,
            generation: backing.target_worker().map_or(Generation(1), |(_, generation)| generation),
            session: worker.session,
            pool: backing.pool,
            placement_key: backing.placement_key,
            stack_revision: backing.stack_revision,
            layers,
            size: job.total,
            sector_size: Default::default(),
            read_only: false,
            shared: false,
            base,
            capability: None,
            terms: Box::default(),
        };
        let work = JobWork { job: JobInfo { position: job.position, ..self.job_info(job) }, grant: self.signed(grant) };
        let reply = match copy {
            Some((_, source)) => ControlReply::LayerCopy(Box::new(LayerCopy { work, source })),
            None => ControlReply::JobWork(Box::new(work)),
        };
        Ok(self.granting(backing.id, reply))
    }

    pub(in crate::state) fn lowest_layer(&self, backing: &Backing) -> LayerId {
        self.chain(backing.top).last().expect("L2: a volume has a layer")
    }

    /// What the job's worker has to wait for before it gets a grant.
    pub(super) fn job_waits_for(&self, job: &JobRecord) -> Option<String> {
        let backing = self.backing(job.volume);
        let is_active = job.worker.as_ref().is_none_or(|worker| worker.active);
        match (job.kind, backing.barrier) {
            (_, Some(barrier)) if !is_active || self.is_leaving(backing.id) => Some(self.waiting_for(barrier)),
            _ if backing.arrival.is_some() => self.move_waits_for(backing),
            (kind, _) if kind.flattens() && self.is_merging(self.lowest_layer(backing)) => {
                Some("a merge of its lowest layer".to_owned())
            }
            (JobKind::Zero, _) if self.is_reserving(backing.id) => Some("its reservation".to_owned()),
            _ => None,
        }
    }

    pub(in crate::state) fn job_progress(
        &mut self,
        job: JobId,
        session: SessionId,
        position: u64,
        filled: u64,
        trouble: Option<String>,
    ) -> Outcome {
        self.working(job, session)?;
        if let Some(trouble) = &trouble {
            check_text("the job's error message", trouble, false)?;
        }
        let record = self.volumes.jobs.get_mut(job).expect("looked up above");
        record.position = record.position.max(position.min(record.total));
        record.filled = filled;
        record.trouble = trouble;
        self.job_reply(job)
    }

    pub(in crate::state) fn job_done(&mut self, job: JobId, session: SessionId) -> Outcome {
        if self.working(job, session)?.0.is_shrink() {
            return Err(invalid(format!(
                "{job} shrinks a volume, and must finish by reporting the result of the shrink"
            )));
        }
        let record = self.volumes.jobs.get_mut(job).expect("looked up above");
        record.position = record.total;
        let volume = record.volume;
        match self.backing(volume).replaces() {
            Some(_) => self.layer_copied(volume),
            None => self.end_job(job, End::Done),
        }
        self.done()
    }
}
