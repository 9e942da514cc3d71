//! The records of tasks, and the limits on their number.

use crate::error::{Error, ErrorCode, Result};
use crate::unix_now;
use ashlar_types::Revision;
use ashlar_types::control::ControlError;
use ashlar_types::records::{Condition, RecordKey, RecordsChange, TASK_PREFIX};
use ashlar_wire_control::records::{self, Versioned};
use ashlar_wire_control::{ControlClient, ControlClientError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// In the whole cluster, for each [`Class`].
const RUNNING_MAX: usize = 8;
const ENDED_MAX: usize = 50;
const ATTEMPTS_MAX: usize = 16;
const KEY_SUBJECT_CHARS_MAX: usize = 180;

#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TaskAction {
    Backup,
    Restore,
    Verify,
    DeleteBackup,
    Enable,
    Sync,
    Compare,
    Switchover,
    Failover,
    Failback,
    Demote,
    Resync,
    Disable,
}

/// Each class has its own limit, so that routine work cannot hold up a recovery.
#[derive(PartialEq, Eq)]
enum Class {
    Routine,
    Restore,
    Failover,
    Mirror,
}

impl TaskAction {
    fn class(self) -> Class {
        use TaskAction as A;
        match self {
            A::Backup | A::Verify | A::DeleteBackup | A::Compare => Class::Routine,
            A::Restore => Class::Restore,
            A::Failover => Class::Failover,
            A::Enable | A::Sync | A::Switchover | A::Failback | A::Demote | A::Resync | A::Disable => Class::Mirror,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    Running,
    Cancelling,
    Done,
    Failed,
    Cancelled,
    Interrupted,
}

#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct TaskProgress {
    /// Bytes of the current step.
    pub done: u64,
    /// 0 if unknown.
    pub total: u64,
    pub note: Option<String>,
}

// The field names are a stored format.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = ProtectionTask)]
pub struct Record {
    pub id: String,
    pub action: TaskAction,
    /// The name of a volume or mirror, or their number.
    pub subject: String,
    pub user: String,
    pub started_at: u64,
    /// A running task counts as interrupted unless it reports again by then.
    pub expires_at: u64,
    pub state: TaskState,
    /// Whether a user has asked it to stop. It may have succeeded all the same.
    pub was_cancelled: bool,
    pub progress: TaskProgress,
    /// The result or the error.
    pub message: Option<String>,
}

impl Record {
    pub fn current_state(&self) -> TaskState {
        match self.state {
            TaskState::Running | TaskState::Cancelling if unix_now() > self.expires_at => TaskState::Interrupted,
            state => state,
        }
    }

    fn is_active(&self) -> bool {
        matches!(self.current_state(), TaskState::Running | TaskState::Cancelling)
    }

    /// The audit trail shows only keys, so this one says what the task does, and whether it was cancelled.
    fn key(&self) -> RecordKey {
        let mark = if self.was_cancelled { "cancel-" } else { "" };
        let action = serde_json::json!(self.action);
        let key = format!(
            "{TASK_PREFIX}{:.32}/{mark}{}/{:.KEY_SUBJECT_CHARS_MAX$}",
            self.id,
            action.as_str().unwrap_or_default(),
            self.subject
        );
        RecordKey::new(&key.replace(|c: char| !c.is_ascii_graphic(), "-")).expect("short and printable")
    }

    fn put(&self) -> RecordsChange {
        let value = serde_json::to_vec(self).expect("a task has a JSON form");
        RecordsChange { put: vec![(self.key(), value)], ..RecordsChange::default() }
    }
}

/// Oldest first, without the tasks of a newer version.
async fn read(control: &ControlClient, prefix: &str) -> Result<(Revision, Vec<Versioned<Record>>)> {
    let (since, found) = records::list(control, prefix).await?;
    let tasks = found.iter().filter_map(|record| {
        Some(Versioned { revision: record.revision, value: serde_json::from_slice(&record.value).ok()? })
    });
    Ok((since, tasks.collect()))
}

/// Newest first.
pub async fn list(control: &ControlClient) -> Result<Vec<Record>> {
    Ok(read(control, TASK_PREFIX).await?.1.into_iter().rev().map(|stored| stored.value).collect())
}

pub async fn find(control: &ControlClient, id: &str) -> Result<Option<Versioned<Record>>> {
    Ok(read(control, &format!("{TASK_PREFIX}{id}/")).await?.1.pop())
}

/// Fails if the record has changed since it was read. The audit trail leaves this kind of change out.
pub async fn replace(control: &ControlClient, stored: &Versioned<Record>) -> Result<()> {
    let conditions = vec![Condition::At { key: stored.value.key(), revision: stored.revision }];
    records::change(control, RecordsChange { conditions, ..stored.value.put() }).await?;
    Ok(())
}

pub async fn add(control: &ControlClient, new: &Record) -> Result<()> {
    update(control, |all| admit(all, new)).await
}

fn admit(all: Vec<Record>, new: &Record) -> Result<RecordsChange> {
    let (active, mut ended): (Vec<Record>, Vec<Record>) = all.into_iter().partition(Record::is_active);
    if active.iter().filter(|task| task.action.class() == new.action.class()).count() >= RUNNING_MAX {
        let message = format!("{RUNNING_MAX} tasks of this kind are running. Wait for one to end, or cancel one.");
        return Err(Error::new(ErrorCode::Limit, message));
    }
    // A second restore would take the first one's volume over.
    let is_restore = |task: &Record| task.action.class() == Class::Restore;
    if is_restore(new) && active.iter().any(|task| is_restore(task) && task.subject == new.subject) {
        return Err(Error::conflict(format!("A restore to volume {} is already running.", new.subject)));
    }
    // Failures stay longest, because they may not have been seen yet.
    ended.sort_by_key(|task| task.state != TaskState::Done);
    ended.truncate((ended.len() + 1).saturating_sub(ENDED_MAX));
    Ok(RecordsChange { delete: ended.iter().map(Record::key).collect(), ..new.put() })
}

pub async fn cancel(control: &ControlClient, id: &str) -> Result<()> {
    update(control, |all| match pick(all, id)? {
        task if task.current_state() == TaskState::Running => {
            let delete = vec![task.key()];
            Ok(RecordsChange { delete, ..Record { state: TaskState::Cancelling, was_cancelled: true, ..task }.put() })
        }
        _ => Err(Error::conflict("The task has already ended, or is being cancelled.")),
    })
    .await
}

pub async fn dismiss(control: &ControlClient, id: &str) -> Result<()> {
    update(control, |all| match pick(all, id)? {
        task if task.is_active() => Err(Error::conflict("The task is still running. Cancel it first.")),
        task => Ok(RecordsChange { delete: vec![task.key()], ..RecordsChange::default() }),
    })
    .await
}

fn pick(all: Vec<Record>, id: &str) -> Result<Record> {
    all.into_iter().find(|task| task.id == id).ok_or_else(|| Error::not_found("task", id))
}

/// Commits the change that `decide` makes of all tasks, oldest first.
async fn update(control: &ControlClient, decide: impl Fn(Vec<Record>) -> Result<RecordsChange>) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let (since, all) = read(control, TASK_PREFIX).await?;
        let mut change = decide(all.into_iter().map(|stored| stored.value).collect())?;
        change.conditions.push(Condition::Unchanged { prefix: TASK_PREFIX.to_owned(), since });
        match records::change(control, change).await {
            Err(ControlClientError::Refused(ControlError::Conflict(_))) => {}
            result => return Ok(result.map(drop)?),
        }
    }
    Err(Error::conflict("The tasks keep changing. Try again."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(number: usize, action: TaskAction, state: TaskState) -> Record {
        Record {
            id: number.to_string(),
            action,
            subject: "é ".repeat(200),
            user: String::new(),
            started_at: 0,
            expires_at: u64::MAX,
            state,
            was_cancelled: false,
            progress: TaskProgress::default(),
            message: None,
        }
    }

    #[test]
    fn backups_are_limited_but_do_not_hold_up_a_restore_and_dead_ones_do_not_count() {
        let running = |expires_at| {
            Vec::from_iter(
                (0..RUNNING_MAX).map(|n| Record { expires_at, ..task(n, TaskAction::Backup, TaskState::Running) }),
            )
        };
        let new = |action| task(99, action, TaskState::Running);
        assert_eq!(admit(running(u64::MAX), &new(TaskAction::Backup)).expect_err("full").code, ErrorCode::Limit);
        assert!(admit(running(u64::MAX), &new(TaskAction::Restore)).is_ok());
        assert!(admit(running(1), &new(TaskAction::Backup)).is_ok());
    }

    #[test]
    fn the_oldest_success_makes_room_before_any_failure() {
        let ended = |n| task(n, TaskAction::Backup, if n == 0 { TaskState::Failed } else { TaskState::Done });
        let change = admit((0..ENDED_MAX).map(ended).collect(), &ended(99)).expect("admitted");
        assert_eq!(change.delete, [ended(1).key()]);
    }
}
