//! The records through which the API talks to a host's disk agent (docs/internals/agent.md), and the API's side of that.

use crate::Admin;
use crate::error::{Error, ErrorCode, Result};
use ashlar_trust::hosts::{AGENT_REPORTS, AGENT_TASKS, CLOCK_SKEW_MAX};
use ashlar_trust::unix_now;
use ashlar_types::control::ControlError;
use ashlar_types::records::{Condition, RecordKey, RecordsChange};
use ashlar_types::{Name, OsdId, Revision};
use ashlar_wire_control::{ControlClient, ControlClientError, records};
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};
use utoipa::ToSchema;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);
const WORK_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_PERIOD: Duration = Duration::from_millis(250);

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Task {
    pub expires_at: u64,
    pub action: Action,
}

/// An agent refuses a field that it does not know, since ignoring it could format a disk in the wrong way.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    Scan,
    Add {
        disk: NewDisk,
        replaces: Option<OsdId>,
    },
    Adopt {
        disk: String,
    },
    /// Stops an empty OSD for good.
    Retire {
        osd: OsdId,
    },
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewDisk {
    /// The disk's `id` from a scan.
    pub id: String,
    /// Confirms that the disk's contents are destroyed.
    #[serde(default)]
    pub wipe: bool,
    /// The size of a new file.
    pub size: Option<u64>,
    /// The `id` of the drive for the OSD's cache.
    pub cache: Option<String>,
    pub cache_size: Option<u64>,
    /// The default is detected from the disk.
    #[schema(value_type = Option<String>)]
    pub class: Option<Name>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DiskReport {
    pub scanned_at: Option<u64>,
    /// Why the last scan has failed.
    pub scan_error: Option<String>,
    pub disks: Vec<HostDisk>,
    /// The rack of the host's new OSDs, if it has one.
    pub rack: Option<String>,
    pub zone: Option<String>,
    /// The last few, newest first.
    pub changes: Vec<DiskChange>,
    /// The installed program.
    pub software: Option<ashlar_upgrade::core::Software>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HostDisk {
    /// Stands for the disk as it was scanned. It is valid for one change, within 15 minutes.
    pub id: String,
    pub device: String,
    /// The name in `/dev/disk/by-id`, or else `device`.
    pub path: String,
    pub model: String,
    pub size: u64,
    pub rotational: bool,
    pub usage: DiskUsage,
    /// What it holds, or why it cannot be used.
    pub contents: String,
    /// The OSDs of this cluster that have their disk or cache on it.
    pub osds: Vec<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskUsage {
    Blank,
    /// A cluster of `ashlar up` creates a file here.
    NewFile,
    /// It can be added with `wipe`.
    Occupied,
    Adoptable,
    Osd,
    Cache,
    Unusable,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DiskChange {
    pub task: String,
    pub at: u64,
    pub state: DiskChangeState,
    pub message: String,
    /// The OSDs that were created, adopted or stopped.
    pub osds: Vec<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskChangeState {
    Running,
    Done,
    Failed,
}

pub fn tasks_prefix(host: &str) -> String {
    format!("{AGENT_TASKS}{host}/")
}

pub fn report_key(host: &str) -> String {
    format!("{AGENT_REPORTS}{host}/disks")
}

/// Returns an empty report if there is none that this version can read.
pub async fn report(control: &ControlClient, host: &str) -> std::result::Result<DiskReport, ControlClientError> {
    let record = records::get(control, &report_key(host)).await?;
    Ok(record.and_then(|record| serde_json::from_slice(&record.value).ok()).unwrap_or_default())
}

/// Deletes a task if it is still queued. The agent takes it this way and the API withdraws it, so only one succeeds.
pub fn dequeue(key: RecordKey, revision: Revision) -> RecordsChange {
    let conditions = vec![Condition::At { key: key.clone(), revision }];
    RecordsChange { conditions, delete: vec![key], ..RecordsChange::default() }
}

pub(crate) async fn scan(admin: &Admin, host: &str) -> Result<DiskReport> {
    submit(admin, host, Action::Scan).await?;
    let report = report(&admin.control, host).await?;
    match &report.scan_error {
        Some(error) => Err(Error::new(ErrorCode::Unavailable, error)),
        None => Ok(report),
    }
}

/// Waits for the result. A refusal of the agent is a conflict.
pub(crate) async fn change(admin: &Admin, host: &str, action: Action) -> Result<DiskChange> {
    let (task, begin) = (submit(admin, host, action).await?, Instant::now());
    while begin.elapsed() < WORK_TIMEOUT {
        match report(&admin.control, host).await?.changes.into_iter().find(|change| change.task == task.as_str()) {
            Some(change) if change.state == DiskChangeState::Done => return Ok(change),
            Some(change) if change.state == DiskChangeState::Failed => return Err(Error::conflict(change.message)),
            Some(_) => tokio::time::sleep(POLL_PERIOD).await,
            None => break,
        }
    }
    Err(Error::new(ErrorCode::Unavailable, format!("The agent of {host} has no result yet. See the host's page.")))
}

/// Returns once the agent has taken the task.
async fn submit(admin: &Admin, host: &str, action: Action) -> Result<RecordKey> {
    // The audit trail records only keys, so the key names the action.
    let verb = match action {
        Action::Scan => "scan",
        Action::Add { .. } => "add",
        Action::Adopt { .. } => "adopt",
        Action::Retire { .. } => "retire",
    };
    let key = format!("{}{verb}/{:016x}", tasks_prefix(host), RandomState::new().hash_one(()));
    let (key, control) = (RecordKey::new(&key).map_err(Error::invalid)?, &admin.control);
    let task = Task { expires_at: unix_now() + CLOCK_SKEW_MAX, action };
    admin.deployment.start_agent()?;
    let put = records::put(key.as_str(), None, &task).map_err(Error::invalid)?;
    let (revision, begin) = (records::change(control, put).await?.revision, Instant::now());
    while begin.elapsed() < ANSWER_TIMEOUT {
        tokio::time::sleep(POLL_PERIOD).await;
        let queued = records::get(control, key.as_str()).await;
        if matches!(queued, Ok(None)) {
            return Ok(key);
        }
    }
    let unavailable = |message: String| Error::new(ErrorCode::Unavailable, message);
    match records::change(control, dequeue(key.clone(), revision)).await {
        Ok(_) => {}
        Err(ControlClientError::Refused(ControlError::Conflict(_))) => return Ok(key),
        Err(_) => {
            return Err(unavailable(format!("The cluster does not answer. {host} may still carry out the request.")));
        }
    }
    let is_busy = report(control, host).await?.changes.iter().any(|it| it.state == DiskChangeState::Running);
    let advice = match is_busy {
        true => "Its previous change is unfinished. Wait, or see `systemctl status ashlar-agent` there.",
        false => "Check that the host is up, and run `systemctl enable --now ashlar-agent` there.",
    };
    Err(unavailable(format!("The agent of {host} does not answer, so nothing was changed. {advice}")))
}
