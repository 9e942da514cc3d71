//! Work that outlasts its request: backups, restores and the procedures of mirrors.
//!
//! A task runs in the instance that started it, and keeps a record that all instances show. It is not resumed after a
//! restart: like the command that it shares its code with, it is safe to interrupt and to repeat.

pub mod store;

use crate::error::{Error, ErrorCode, Result};
use crate::http::Call;
use crate::unix_now;
use ashlar_backup::Phase;
use ashlar_runner::{Kind, Worker};
use ashlar_wire_control::{ControlClient, on_behalf_of};
use std::cell::RefCell;
use std::time::Duration;
use store::{Record, TaskAction, TaskProgress, TaskState};
use tokio::time::sleep;

const POLL: Duration = Duration::from_secs(1);
/// A record that is this late belongs to a task that has died.
const GRACE_SECONDS: u64 = 20;
const REPORT_SECONDS_MAX: u64 = 30;
/// Work that has not cleaned up this long after its cancellation is dropped.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
const FINISH_ATTEMPTS: usize = 300;
const MESSAGE_CHARS_MAX: usize = 2000;
const FAILURES_NAMED: usize = 5;

/// The message for the user, of a success or a failure.
pub type Outcome = std::result::Result<String, String>;

/// Connects running work to its record.
pub struct Handle {
    pub control: ControlClient,
    /// Cancels all kinds of work, and has the progress of the backup engine.
    pub engine: ashlar_backup::Task,
    progress: RefCell<TaskProgress>,
}

impl Handle {
    pub fn set_note(&self, note: String) {
        self.progress.borrow_mut().note = Some(note);
    }

    pub fn set_bytes(&self, done: u64, total: u64) {
        let mut progress = self.progress.borrow_mut();
        (progress.done, progress.total) = (done, total);
    }

    pub async fn cancelled(&self) {
        while !self.engine.is_cancelled() {
            sleep(POLL / 10).await;
        }
    }

    /// Runs work that needs no cleanup.
    pub async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> std::result::Result<T, String> {
        tokio::select! {
            value = work => Ok(value),
            () = self.cancelled() => Err("interrupted".to_owned()),
        }
    }

    fn progress(&self) -> TaskProgress {
        let (own, engine) = (self.progress.borrow().clone(), *self.engine.progress().borrow());
        let note = match engine.phase {
            Phase::Preparing => return own,
            Phase::WaitingForLock => Some("waiting for a deletion in this volume's backups".to_owned()),
            Phase::Verifying => Some("verifying the backup".to_owned()),
            Phase::Copying if engine.is_paused => Some("waiting for free space in the pool".to_owned()),
            Phase::Copying => own.note,
        };
        TaskProgress { done: engine.done, total: engine.total, note }
    }
}

pub fn on_own_thread(work: impl AsyncFnOnce() + Send + 'static) -> Result<()> {
    let started = ashlar_runner::on_own_thread(work);
    started.map_err(|error| Error::new(ErrorCode::Unavailable, format!("Cannot start a thread: {error}")))
}

/// Records a task, starts it, and returns its id.
pub async fn start(
    call: &Call,
    action: TaskAction,
    subject: String,
    work: impl AsyncFnOnce(&Handle) -> Outcome + Send + 'static,
) -> Result<String> {
    let (admin, now) = (call.admin.clone(), unix_now());
    let record = Record {
        // Keys sort by the start time.
        id: format!("{:011x}{:08x}", ashlar_mirror::now_ms(), ashlar_mirror::random_id() as u32),
        action,
        subject,
        user: call.caller.user_name.clone(),
        started_at: now,
        expires_at: now + GRACE_SECONDS,
        state: TaskState::Running,
        was_cancelled: false,
        progress: TaskProgress::default(),
        message: None,
    };
    store::add(&admin.control, &record).await?;
    let (id, user) = (record.id.clone(), call.caller.audit_name());
    on_own_thread(async move || {
        let handle =
            Handle { control: admin.control.clone(), engine: Default::default(), progress: RefCell::default() };
        let abandoned = async {
            handle.cancelled().await;
            sleep(CLEANUP_TIMEOUT).await;
        };
        let outcome = tokio::select! {
            outcome = Worker::new(Kind::Admin, &record.id).run(on_behalf_of(user, Box::pin(work(&handle)))) => outcome,
            () = abandoned => Err("it was stopped before it had cleaned up; repeating it does that".to_owned()),
            never = keep_reporting(&handle, &record) => match never {},
        };
        admin.monitor.invalidate_schedules();
        admin.monitor.invalidate();
        finish(&handle, &record, outcome).await;
    })?;
    Ok(id)
}

/// Stores the progress, and passes a cancellation on.
async fn keep_reporting(handle: &Handle, started: &Record) -> std::convert::Infallible {
    let (mut polls, mut due) = (0_u64, 0);
    loop {
        polls += 1;
        sleep(POLL).await;
        let Ok(found) = store::find(&handle.control, &started.id).await else { continue };
        // Without a record, the task was taken for dead, and is no longer visible or counted.
        if found.as_ref().is_none_or(|stored| stored.value.state == TaskState::Cancelling) {
            handle.engine.cancel();
        }
        let Some(mut stored) = found.filter(|_| polls >= due) else { continue };
        // Every write makes the volume API's transactions start again, so a long task reports less often.
        let pause = (polls / 10).clamp(2, REPORT_SECONDS_MAX);
        stored.value.progress = handle.progress();
        stored.value.expires_at = unix_now() + pause + GRACE_SECONDS;
        if store::replace(&handle.control, &stored).await.is_ok() {
            due = polls + pause;
        }
    }
}

async fn finish(handle: &Handle, started: &Record, outcome: Outcome) {
    let (state, message) = match outcome {
        Ok(message) => (TaskState::Done, message),
        Err(message) if handle.engine.is_cancelled() => (TaskState::Cancelled, message),
        Err(message) => (TaskState::Failed, message),
    };
    tracing::info!(action = ?started.action, subject = started.subject, ?state, result = message, "a dashboard task has ended");
    for _ in 0..FINISH_ATTEMPTS {
        let attempt = async {
            let Some(mut stored) = store::find(&handle.control, &started.id).await? else { return Ok::<_, Error>(()) };
            stored.value.state = state;
            stored.value.message = Some(message.chars().take(MESSAGE_CHARS_MAX).collect());
            store::replace(&handle.control, &stored).await
        };
        if attempt.await.is_ok() {
            return;
        }
        sleep(POLL).await;
    }
}

/// The outcome of a task with `total` items, of which one failure does not stop the others.
pub fn summarize(total: usize, mut failures: Vec<String>, success: String) -> Outcome {
    match failures.len() {
        0 => Ok(success),
        _ if total == 1 => Err(failures.remove(0)),
        failed => Err(format!("{failed} of {total} failed: {}", failures[..failed.min(FAILURES_NAMED)].join("; "))),
    }
}
