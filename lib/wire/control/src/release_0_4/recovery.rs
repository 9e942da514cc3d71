//! `ashlar_types::recovery`.

use super::{ProtoError, each, required};
use crate::proto::{self, move_job::Goal, osd_fault::Fault as Kind};
use ashlar_types::recovery::{Fault, MoveGoal, MoveJob, RecoveryStatus};
use ashlar_types::{JobId, OsdId, PoolId};

pub(super) fn osds_to_proto(osds: Vec<OsdId>) -> Vec<u32> {
    osds.into_iter().map(|osd| osd.0).collect()
}

pub(super) fn osds_from_proto(osds: Vec<u32>) -> Vec<OsdId> {
    osds.into_iter().map(OsdId).collect()
}

impl From<RecoveryStatus> for proto::RecoveryStatus {
    fn from(status: RecoveryStatus) -> Self {
        let fault = |(osd, fault): (OsdId, Fault)| {
            let kind = match fault {
                Fault::Slow => Kind::Slow(proto::Nothing {}),
                Fault::CutFromGateway => Kind::CutFromGateway(proto::Nothing {}),
                Fault::CutFrom(peer) => Kind::CutFrom(peer.0),
            };
            proto::OsdFault { osd: osd.0, fault: Some(kind) }
        };
        proto::RecoveryStatus {
            faults: status.faults.into_iter().map(fault).collect(),
            jobs: status.jobs.into_iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<proto::RecoveryStatus> for RecoveryStatus {
    type Error = ProtoError;
    fn try_from(status: proto::RecoveryStatus) -> Result<Self, ProtoError> {
        let fault = |of: proto::OsdFault| {
            let fault = match required("OsdFault.fault", of.fault)? {
                Kind::Slow(_) => Fault::Slow,
                Kind::CutFromGateway(_) => Fault::CutFromGateway,
                Kind::CutFrom(peer) => Fault::CutFrom(OsdId(peer)),
            };
            Ok((OsdId(of.osd), fault))
        };
        let faults = status.faults.into_iter().map(fault).collect::<Result<_, ProtoError>>()?;
        Ok(RecoveryStatus { faults, jobs: each(status.jobs)? })
    }
}

impl From<MoveJob> for proto::MoveJob {
    fn from(MoveJob { id, goal, paused, done, left, seconds_left }: MoveJob) -> Self {
        let goal = match goal {
            MoveGoal::Drain(osd) => Goal::Drain(osd.0),
            MoveGoal::Replace { osd, with } => Goal::Replace(proto::OsdReplace { osd: osd.0, with: with.0 }),
            MoveGoal::Reweight(osd) => Goal::Reweight(osd.0),
            MoveGoal::Replicas(pool) => Goal::Replicas(pool.0),
        };
        proto::MoveJob { id: id.0, goal: Some(goal), paused, done, left, seconds_left }
    }
}

impl TryFrom<proto::MoveJob> for MoveJob {
    type Error = ProtoError;
    fn try_from(job: proto::MoveJob) -> Result<Self, ProtoError> {
        let proto::MoveJob { id, goal, paused, done, left, seconds_left } = job;
        let goal = match required("MoveJob.goal", goal)? {
            Goal::Drain(osd) => MoveGoal::Drain(OsdId(osd)),
            Goal::Replace(pair) => MoveGoal::Replace { osd: OsdId(pair.osd), with: OsdId(pair.with) },
            Goal::Reweight(osd) => MoveGoal::Reweight(OsdId(osd)),
            Goal::Replicas(pool) => MoveGoal::Replicas(PoolId(pool)),
        };
        Ok(MoveJob { id: JobId(id), goal, paused, done, left, seconds_left })
    }
}
