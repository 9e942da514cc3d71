//! What the scheduler needs from the process that runs it.

#![allow(async_fn_in_trait, reason = "the scheduler runs on one thread, so its futures need not be Send")]

use crate::tiering::Space;
use ashlar_schedule_types::Schedule;
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, ScheduledSnapshot, VolumeInfo};
use ashlar_types::lock::Lock;
use ashlar_wire_control::{ControlClientError, FromReply};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The schedule has changed since it was read. Read it again.
    #[error("the schedule has just been changed; try again")]
    Outdated,
    /// The request had no effect, and other requests may still succeed.
    #[error(transparent)]
    Refused(ControlError),
    /// The service did not answer, so the request may still take effect.
    #[error("{0}")]
    Unanswered(String),
}

impl From<ControlError> for RequestError {
    fn from(error: ControlError) -> RequestError {
        use ControlError as E;
        match error {
            E::Conflict(_) => RequestError::Outdated,
            E::NotLeader { .. } | E::Undecided | E::Busy | E::Rollback(_) => {
                RequestError::Unanswered(error.to_string())
            }
            refusal => RequestError::Refused(refusal),
        }
    }
}

impl From<ControlClientError> for RequestError {
    fn from(error: ControlClientError) -> RequestError {
        match error {
            ControlClientError::Refused(refusal) => refusal.into(),
            other => RequestError::Unanswered(other.to_string()),
        }
    }
}

pub trait Metadata {
    async fn request(&self, request: ControlRequest) -> Result<ControlReply, RequestError>;

    /// Sends a request and unpacks its reply.
    async fn call<T: FromReply>(&self, request: ControlRequest) -> Result<T, RequestError> {
        Ok(T::from_reply(self.request(request).await?)?)
    }

    /// Waits long enough for a transaction of the volume API, which every change of records makes start again.
    async fn give_way(&self);
}

pub trait Host: Metadata {
    /// Seconds since 1970. The clock may jump in either direction.
    fn now(&self) -> u64;

    async fn sleep(&self, millis: u64);

    /// For each snapshot, whether its volume is known to have no write or discard in the layers above it. `None` if the
    /// OSDs did not answer in time.
    async fn unwritten_since(&self, snapshots: &[&ScheduledSnapshot]) -> Option<Vec<bool>>;

    fn repository(&self) -> Option<&impl Repository>;

    async fn space(&self) -> Result<Space, RequestError>;
}

/// Errors are messages for the operator.
pub trait Repository {
    type Handle;

    /// Backs the snapshot up unless that has been done, with the schedule's lock. Returns whether the backup is new.
    async fn save(&self, schedule: &Schedule, snapshot: &ScheduledSnapshot) -> Result<bool, SaveError>;

    /// The complete backups that this schedule has made of the volume, in the order of their snapshots' ids.
    async fn list(&self, schedule: &Schedule, volume: &Name) -> Result<Vec<Backup<Self::Handle>>, String>;

    async fn delete(&self, backup: &Self::Handle) -> Result<(), String>;

    /// Frees the data that deletions of the volume's backups have left, and fails for as long as damage prevents that.
    async fn reclaim(&self, volume: &Name) -> Result<(), String>;

    /// Reads all data of the backup, and returns the first damage. An error proves nothing about the backup.
    async fn verify(&self, backup: &Self::Handle) -> Result<Option<String>, String>;

    /// The time of the data and the lock of each of the volume's backups, whether a schedule or an operator has made it.
    async fn times(&self, volume: &VolumeInfo) -> Result<Vec<(u64, Option<Lock>)>, String>;

    /// The hashes of the manifests of the volume with this id in the volume API. An imported backup may have no record.
    async fn tenant_roots(&self, volume_id: &str) -> Result<Vec<String>, String>;

    /// Whether the repository that the cluster has used is missing, was replaced or cannot be decrypted.
    async fn is_lost(&self) -> Result<bool, String>;
}

#[derive(Clone, Debug)]
pub struct SaveError {
    pub reason: String,
    /// The repository has no room for the backup.
    pub is_full: bool,
}

#[derive(Clone, Debug)]
pub struct Backup<Handle> {
    pub handle: Handle,
    /// The time of the backup's snapshot, which is the same for all volumes of a group.
    pub taken_at: u64,
    /// It may have ended.
    pub lock: Option<Lock>,
}

impl<Handle> Backup<Handle> {
    pub fn is_locked(&self, now: u64) -> bool {
        self.lock.is_some_and(|lock| now < lock.until)
    }
}
