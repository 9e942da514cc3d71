//! The instance as a worker: goes on with its own tasks, and takes over those whose worker has given no sign (core/task.rs has the rules).

use super::{ChangeError, Instance, Service, work};
use crate::core::task::{Task, Work};
use crate::core::volume::Status;
use crate::core::{Draft, Fault, State, Volume};
use ashlar_runner::{Kind, Source, Worker};
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::ControlClientError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use uuid::Uuid;

/// An instance starts these before it takes more, so that none of them stays without a heartbeat for long.
const TAKEOVERS_PER_ROUND_MAX: usize = 64;

/// An instance that could only fail an abandoned task leaves it to the others for this many timeouts.
const UNCONFIGURED_TIMEOUTS: u32 = 20;

const DELETION_POLL: Duration = Duration::from_millis(200);

const OUTDATED: &str = "a volume, snapshot or pool of the task was renamed or deleted";

/// A task in the hands of its worker.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    pub service: Arc<Service>,
    pub id: String,
    /// Set for each run of the work. Heartbeats have none, since they use no names.
    names: Option<Arc<work::Names>>,
}

/// Why a step did not come to its end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    /// Somebody else works on it now, or it is gone.
    #[error("the task belongs to another worker")]
    Lost,
    /// It is tried again.
    #[error("{0}")]
    Again(String),
}

impl StepError {
    pub fn again(error: impl ToString) -> StepError {
        StepError::Again(error.to_string())
    }
}

impl From<ControlClientError> for StepError {
    fn from(error: ControlClientError) -> StepError {
        StepError::again(error)
    }
}

impl From<Fault> for StepError {
    fn from(fault: Fault) -> StepError {
        StepError::Again(fault.message)
    }
}

impl Held {
    pub async fn read<T>(&self, look: impl FnOnce(&State) -> T) -> Result<T, StepError> {
        Ok(self.service.read(look).await?)
    }

    /// Returns the cluster's name for a volume, or `None` if the volume was deleted.
    pub async fn cluster_name(&self, volume: &str) -> Result<Option<Name>, StepError> {
        self.read(|state| state.get::<Volume>(volume).map(|volume| volume.cluster_name.clone())).await
    }

    /// A change in the task's name (K1). The inner error is a refusal that trying again would not change.
    pub async fn change<T>(
        &self,
        mut make: impl FnMut(&mut Draft<'_>) -> Result<T, Fault>,
    ) -> Result<Result<T, ChangeError>, StepError> {
        let worker = self.service.instance();
        let mut lost = false;
        let result = self.service.change(|draft| {
            lost = Task::held(draft.state(), &self.id, worker).is_err();
            if lost {
                return Err(Fault::conflict("the task belongs to another worker"));
            }
            let made = make(draft);
            if self.names.as_ref().is_some_and(|names| names.are_outdated(draft.state(), draft.has_command())) {
                return Err(Fault::unavailable(OUTDATED));
            }
            made
        });
        let result = result.await;
        if lost {
            return Err(StepError::Lost);
        }
        match result {
            Ok(changed) => Ok(Ok(changed.value)),
            Err(ChangeError::Fault(fault)) if fault.code == 503 => Err(fault.into()),
            Err(ChangeError::Transient(reason)) => Err(StepError::Again(reason)),
            Err(error) => Ok(Err(error)),
        }
    }

    /// A change that consists of one command to the cluster.
    pub async fn command(&self, command: &ControlRequest) -> Result<Result<(), ChangeError>, StepError> {
        let sent = self.change(|draft| {
            draft.command(command.clone());
            Ok(())
        });
        sent.await
    }

    /// The last change of a task: it is gone with it.
    pub async fn end(&self, mut make: impl FnMut(&mut Draft<'_>)) -> Result<(), StepError> {
        let ended = self.change(|draft| {
            draft.delete::<Task>(&self.id);
            make(draft);
            Ok(())
        });
        ended.await?.map_err(StepError::again)
    }

    /// Like [`Held::end`], and deletes the task's temporary snapshot in the same change, unless it is gone or locked.
    pub async fn end_with_deletion(
        &self,
        mut deletion: Option<ControlRequest>,
        mut make: impl FnMut(&mut Draft<'_>),
    ) -> Result<(), StepError> {
        loop {
            let ended = self.change(|draft| {
                deletion.iter().for_each(|command| draft.command(command.clone()));
                draft.delete::<Task>(&self.id);
                make(draft);
                Ok(())
            });
            let Err(error) = ended.await? else { return Ok(()) };
            let is_gone = matches!(error, ChangeError::Refused(ControlError::NotFound { .. }));
            match deletion.take() {
                Some(refused) if is_gone || self.service.is_kept_by_lock(&refused, &error).await => {}
                _ => return Err(StepError::again(error)),
            }
        }
    }

    /// Restarts the task if a name that it uses is outdated. An attached volume cannot be renamed, so a task that calls this after opening
    /// a volume knows that it writes to the right one.
    pub async fn check_names(&self) -> Result<(), StepError> {
        let is_outdated = |state: &State| self.names.as_ref().is_some_and(|names| names.are_outdated(state, true));
        if self.read(is_outdated).await? { Err(StepError::again(OUTDATED)) } else { Ok(()) }
    }

    /// K3: then its documents have their status already, or that of another task by now.
    pub fn is_overdue(&self, state: &State) -> bool {
        state.get::<Task>(&self.id).is_some_and(|task| task.is_overdue)
    }

    /// From then on what it copies is of no use to anybody.
    pub async fn until_overdue(&self) {
        while !self.service.look(|state| self.is_overdue(state)) {
            tokio::time::sleep(self.service.pace.look_every).await;
        }
    }

    /// Returns when the deletion of a volume has begun. That deletion waits for the end of this task.
    pub async fn until_deleted(&self, volume: &str) {
        let is_deleted = |state: &State| state.get::<Volume>(volume).is_none_or(|it| it.status == Status::Deleting);
        while !self.service.look(is_deleted) {
            tokio::time::sleep(DELETION_POLL).await;
        }
    }

    async fn sign(&self) -> Result<(), StepError> {
        let (next, tells) = (Uuid::new_v4(), self.service.compute_task());
        let signed = self.change(|draft| {
            let task: &Task = draft.find(&self.id)?;
            if work::is_due(draft.state(), task, &self.service.pace) {
                work::give_up(draft, task, next, tells);
                return Ok(Some(task.work.clone()));
            }
            draft.put(&task.signed(task.worker));
            Ok(None)
        });
        if let Some(work) = signed.await?.map_err(StepError::again)? {
            tracing::error!(
                task = self.id,
                ?work,
                "a task has passed its deadline and failed; `ashlar health` may say why"
            );
        }
        Ok(())
    }
}

/// When another's task was last seen to change.
type Seen = BTreeMap<String, (Uuid, u64, Instant)>;

struct Tasks {
    service: Arc<Service>,
    seen: Seen,
}

impl Source for Tasks {
    const KIND: Kind = Kind::VolumeApi;
    type Id = String;
    type Task = Held;

    async fn claim(&mut self, _: &[&String]) -> Option<BTreeMap<String, Held>> {
        let Tasks { service, seen } = self;
        let tasks = service.read(|state| state.all::<Task>().cloned().collect::<Vec<_>>()).await.ok()?;
        seen.retain(|id, _| tasks.iter().any(|task| task.id() == id));
        let (mut own, mut takeovers) = (BTreeMap::new(), 0..TAKEOVERS_PER_ROUND_MAX);
        for task in tasks {
            let timeouts = if service.is_configured_for(&task.work) { 1 } else { UNCONFIGURED_TIMEOUTS };
            let is_left = is_silent(seen, &task, service.pace.silence_max.saturating_mul(timeouts))
                || service.look(|state| service.succeeds(state, task.worker));
            if task.worker == service.instance()
                || (is_left && takeovers.next().is_some() && service.take_task(&task).await)
            {
                let id = task.id().to_owned();
                own.insert(id.clone(), Held { service: service.clone(), id, names: None });
            }
        }
        Some(own)
    }

    fn start(&self, held: Held, worker: Worker) -> JoinHandle<()> {
        tokio::spawn(async move {
            tokio::select! {
                () = worker.retry(|| attempt(&held)) => {}
                () = give_signs(&held) => {}
            }
        })
    }

    async fn idle(&self) {
        let _ = tokio::time::timeout(self.service.pace.look_every, self.service.tasks_changed.notified()).await;
    }
}

impl Service {
    /// Works on tasks for as long as the instance lives.
    pub async fn work(self: &Arc<Service>) {
        let tasks = ashlar_runner::run(Tasks { service: self.clone(), seen: Seen::new() });
        tokio::join!(tasks, self.maintain_image_cache(), self.maintain_replication(), self.maintain_keyrings());
    }

    fn is_configured_for(&self, work: &Work) -> bool {
        match work {
            Work::ImageDownload { .. } | Work::ImageClone { .. } | Work::ImageUpload { .. } => self.images.is_some(),
            Work::BackupCreate { .. } | Work::BackupRestore { .. } | Work::BackupDelete { .. } => {
                self.repository.is_some()
            }
            Work::ComputeTell { .. } => self.nova.is_some(),
            _ => true,
        }
    }

    /// Whether another instance served where this one does now: then it has ended. One that has changed something since this one began lives, and is on
    /// another machine of the same name.
    pub(super) fn succeeds(&self, state: &State, other: Uuid) -> bool {
        let other = state.get::<Instance>(&other.to_string());
        self.place.is_some() && other.is_some_and(|other| other.place == self.place && other.changed_at < self.began_at)
    }

    async fn take_task(self: &Arc<Service>, seen: &Task) -> bool {
        let worker = self.instance();
        let taken = self.change(|draft| {
            let task: &Task = draft.find(seen.id())?;
            if (task.worker, task.signs) != (seen.worker, seen.signs) {
                return Err(Fault::conflict("the task's worker is still running"));
            }
            draft.put(&task.signed(worker));
            Ok(())
        });
        let is_taken = taken.await.is_ok();
        if is_taken {
            tracing::warn!(task = seen.id(), from = %seen.worker, work = ?seen.work, "resuming a task that another API instance abandoned");
        }
        is_taken
    }
}

/// Whether a task of another instance was left alone for too long, as far as this one has looked.
fn is_silent(seen: &mut Seen, task: &Task, silence_max: Duration) -> bool {
    let now = Instant::now();
    let entry = seen.entry(task.id().to_owned()).or_insert((task.worker, task.signs, now));
    if (entry.0, entry.1) != (task.worker, task.signs) {
        *entry = (task.worker, task.signs, now);
    }
    now - entry.2 > silence_max
}

/// Runs the work once, with the names that its volumes have now.
async fn run(held: &Held) -> Result<(), StepError> {
    let names = held.service.look(|state| Some(work::Names::of(state, state.get::<Task>(&held.id)?)));
    let names = Arc::new(names.ok_or(StepError::Lost)?);
    work::run(&Held { names: Some(names.clone()), ..held.clone() }, &names.work).await
}

async fn attempt(held: &Held) -> Result<(), String> {
    match run(held).await {
        Ok(()) | Err(StepError::Lost) => Ok(()),
        Err(StepError::Again(reason)) => Err(reason),
    }
}

/// Ends when the task is somebody else's.
async fn give_signs(held: &Held) {
    loop {
        tokio::time::sleep(held.service.pace.sign_every).await;
        if matches!(held.sign().await, Err(StepError::Lost)) {
            return;
        }
    }
}
