//! Jobs.

use super::space::provision;
use super::{ProtoError, name, required};
use crate::proto;
use ashlar_types::job::{JobInfo, JobKind, JobState, JobWork, LayerCopy, Migration, Shrink};
use ashlar_types::{AttachmentId, JobId, PoolId, SessionId, VolumeId};

impl From<JobInfo> for proto::JobInfo {
    fn from(job: JobInfo) -> Self {
        let (kind, shrink, migration) = match job.kind {
            JobKind::Flatten => (proto::JobKind::Flatten, None, None),
            JobKind::Zero => (proto::JobKind::Zero, None, None),
            JobKind::Shrink(shrink) => (proto::JobKind::Shrink, Some(shrink.into()), None),
            JobKind::Migrate(migration) => (proto::JobKind::Migrate, None, Some(migration.into())),
        };
        let state = match job.state {
            JobState::Waiting => proto::JobState::Waiting,
            JobState::Running => proto::JobState::Running,
            JobState::Paused => proto::JobState::Paused,
            JobState::Ending => proto::JobState::Ending,
            JobState::Failed => proto::JobState::Failed,
        };
        proto::JobInfo {
            id: job.id.0,
            kind: kind.into(),
            volume: job.volume.0,
            volume_name: job.volume_name.into(),
            state: state.into(),
            position: job.position,
            total: job.total,
            filled: job.filled,
            rate: job.rate,
            gateway: job.gateway,
            trouble: job.trouble,
            paused: job.paused,
            waits_for: job.waits_for,
            shrink,
            migration,
        }
    }
}

impl TryFrom<proto::JobInfo> for JobInfo {
    type Error = ProtoError;
    fn try_from(job: proto::JobInfo) -> Result<Self, ProtoError> {
        let kind = match job.kind() {
            proto::JobKind::Flatten => JobKind::Flatten,
            proto::JobKind::Zero => JobKind::Zero,
            proto::JobKind::Shrink => JobKind::Shrink(required("JobInfo.shrink", job.shrink)?.into()),
            proto::JobKind::Migrate => JobKind::Migrate(required("JobInfo.migration", job.migration)?.try_into()?),
            proto::JobKind::Unknown => return Err(ProtoError::Missing("JobInfo.kind")),
        };
        let state = match job.state() {
            proto::JobState::Waiting => JobState::Waiting,
            proto::JobState::Running => JobState::Running,
            proto::JobState::Paused => JobState::Paused,
            proto::JobState::Ending => JobState::Ending,
            proto::JobState::Failed => JobState::Failed,
            proto::JobState::Unknown => return Err(ProtoError::Missing("JobInfo.state")),
        };
        Ok(JobInfo {
            id: JobId(job.id),
            kind,
            volume: VolumeId(job.volume),
            volume_name: name("JobInfo.volume_name", &job.volume_name)?,
            state,
            position: job.position,
            total: job.total,
            filled: job.filled,
            rate: job.rate,
            gateway: job.gateway,
            trouble: job.trouble,
            paused: job.paused,
            waits_for: job.waits_for,
        })
    }
}

impl From<Shrink> for proto::Shrink {
    fn from(shrink: Shrink) -> Self {
        let Shrink { size, force, attachment, session, failed } = shrink;
        proto::Shrink { size, force, attachment: attachment.0, session: session.0, failed }
    }
}

impl From<proto::Shrink> for Shrink {
    fn from(shrink: proto::Shrink) -> Self {
        let (attachment, session) = (AttachmentId(shrink.attachment), SessionId(shrink.session));
        Shrink { size: shrink.size, force: shrink.force, attachment, session, failed: shrink.failed }
    }
}

impl From<Migration> for proto::Migration {
    fn from(migration: Migration) -> Self {
        let provision = migration.provision.map(|provision| proto::Provision::from(provision).into());
        proto::Migration { pool: migration.pool.0, provision }
    }
}

impl TryFrom<proto::Migration> for Migration {
    type Error = ProtoError;
    fn try_from(migration: proto::Migration) -> Result<Self, ProtoError> {
        let provision = migration.provision.map(|value| provision("Migration.provision", value)).transpose()?;
        Ok(Migration { pool: PoolId(migration.pool), provision })
    }
}

impl From<JobWork> for proto::JobWork {
    fn from(work: JobWork) -> Self {
        proto::JobWork { job: Some(work.job.into()), grant: Some(work.grant.into()) }
    }
}

impl TryFrom<proto::JobWork> for JobWork {
    type Error = ProtoError;
    fn try_from(work: proto::JobWork) -> Result<Self, ProtoError> {
        Ok(JobWork {
            job: required("JobWork.job", work.job)?.try_into()?,
            grant: required("JobWork.grant", work.grant)?.try_into()?,
        })
    }
}

impl From<LayerCopy> for proto::LayerCopy {
    fn from(copy: LayerCopy) -> Self {
        proto::LayerCopy { work: Some(copy.work.into()), source: Some(copy.source.into()) }
    }
}

impl TryFrom<proto::LayerCopy> for LayerCopy {
    type Error = ProtoError;
    fn try_from(copy: proto::LayerCopy) -> Result<Self, ProtoError> {
        Ok(LayerCopy {
            work: required("LayerCopy.work", copy.work)?.try_into()?,
            source: required("LayerCopy.source", copy.source)?.try_into()?,
        })
    }
}

pub(super) fn taken_to_proto(taken: Option<(JobId, SessionId)>) -> proto::JobTaken {
    let work = |(job, session): (JobId, SessionId)| proto::job_taken::Work { job: job.0, session: session.0 };
    proto::JobTaken { work: taken.map(work) }
}

pub(super) fn taken_from_proto(taken: proto::JobTaken) -> Option<(JobId, SessionId)> {
    taken.work.map(|work| (JobId(work.job), SessionId(work.session)))
}
