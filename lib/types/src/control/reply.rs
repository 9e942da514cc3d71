//! What the metadata service answers to a request that it has not refused.

use super::idle::IdleProbe;
use super::{
    AttachGrant, AttachmentInfo, BinInfo, MdsNode, ServiceStatus, SnapshotGroupInfo, SnapshotInfo, SpaceReport,
    VolumeInfo,
};
use crate::audit::AuditPage;
use crate::capability::KeyRing;
use crate::daemon::{GatewayInfo, LevelReport};
use crate::job::{JobInfo, JobWork, LayerCopy};
use crate::layout::MovePlan;
use crate::mirror::MirrorList;
use crate::monitoring::{ActivityStatus, DaemonLoad, EventPage, MonitorStatus, Summary};
use crate::perf::OsdPerf;
use crate::records::RecordsDelta;
use crate::recovery::RecoveryStatus;
use crate::view::{ClusterView, PoolInfo};
use crate::wipe::WipeInfo;
use crate::{ClusterId, JobId, LayerId, OsdId, PgId, Revision, SessionId, VolumeId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlReply {
    Done {
        revision: Revision,
    },
    Pool(PoolInfo),
    Pools(Vec<PoolInfo>),
    Volume(VolumeInfo),
    Volumes(Vec<VolumeInfo>),
    Snapshot(SnapshotInfo),
    Snapshots(Vec<SnapshotInfo>),
    SnapshotGroup(SnapshotGroupInfo),
    SnapshotGroups(Vec<SnapshotGroupInfo>),
    Bin(Vec<BinInfo>),
    Wipes(Vec<WipeInfo>),
    Attachment(AttachmentInfo),
    Attachments(Vec<AttachmentInfo>),
    Opened(AttachGrant),
    CapabilityKeys(KeyRing),
    OsdCreated {
        osd: OsdId,
        cluster: ClusterId,
    },
    View(Box<ClusterView>),
    Status(ServiceStatus),
    /// The number of the last wish, and the PGs that the request was for.
    Scrub {
        number: u64,
        pgs: Vec<PgId>,
    },
    /// Of the OSDs that the leader has heard, each with what it has told.
    Perf(Vec<OsdPerf>),
    Space(SpaceReport),
    Job(Box<JobInfo>),
    Jobs(Vec<JobInfo>),
    /// `None`: there is none to be had.
    JobTaken(Option<(JobId, SessionId)>),
    JobWork(Box<JobWork>),
    RecordsChanged {
        /// That the records have which were put.
        revision: Revision,
        /// What the command was answered.
        reply: Option<Box<ControlReply>>,
    },
    Records(RecordsDelta),
    MovePlan(Box<MovePlan>),
    MdsNodes(Vec<MdsNode>),
    Levels(LevelReport),
    Audit(AuditPage),
    MdsBackup(#[serde(with = "crate::tagged::binary")] Vec<u8>),
    Settings(crate::operations::Settings),
    Gateways(Vec<GatewayInfo>),
    Recovery(RecoveryStatus),
    /// The gateway's last report; empty if it has made none lately.
    Clients(#[serde(with = "crate::tagged::binary")] Vec<u8>),
    Monitor(Box<MonitorStatus>),
    Summary(Summary),
    /// `items` is the reply of the unpaged list. `next` is `None` on the last page.
    Page {
        items: Box<ControlReply>,
        next: Option<VolumeId>,
    },
    /// The last window of each gateway and OSD that has reported in the last three seconds.
    Load(Vec<DaemonLoad>),
    Activity(Box<ActivityStatus>),
    Events(EventPage),
    Mirrors(Box<MirrorList>),
    /// Oldest first.
    Scheduled(Vec<super::ScheduledSnapshot>),
    IdleProbe(Box<IdleProbe>),
    /// `None`: the scrub starts from the beginning.
    ScrubCursor(PgId, Option<Box<crate::scrub::ScrubCursor>>),
    /// In place of `JobWork`, so that a worker that would not copy zeroes does nothing.
    LayerCopy(Box<LayerCopy>),
    /// Wraps a reply that grants data of an encrypted volume, so that a caller without encryption fails instead of
    /// serving ciphertext. [`EncryptionRequest::VolumeKey`](crate::encryption::EncryptionRequest) fetches the key.
    Encrypted(Box<ControlReply>),
    Encryption(Box<crate::encryption::EncryptionReply>),
    /// The placement key of each layer's volume, or `None` for a retired layer.
    LayerKeys(Vec<(LayerId, Option<u64>)>),
    LocalPools(crate::locality::LocalPools),
    Locks(crate::lock::LockPage),
    /// Replaces `Opened` in the reply to `BaseGrant`, so that a caller without sources fails instead of reading zeroes.
    Source(Box<crate::source::Source>),
    Importing(Vec<crate::source::Importing>),
}

impl ControlReply {
    /// Unwraps [`ControlReply::Encrypted`], and returns whether the reply was one.
    pub fn split_encrypted(self) -> (ControlReply, bool) {
        match self {
            ControlReply::Encrypted(reply) => (*reply, true),
            reply => (reply, false),
        }
    }
}
