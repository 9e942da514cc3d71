//! Typed calls: the type that a caller expects selects the kind of reply that it accepts.

use crate::records::Changed;
use crate::{ControlClient, ControlClientError, ProtoError};
use ashlar_types::control::{self, ControlError, ControlReply, ControlRequest};
use ashlar_types::encryption::{self, EncryptionReply};
use ashlar_types::{BoxFuture, ClusterId, OsdId, PgId};
use ashlar_types::{audit, daemon, job, layout, mirror, monitoring, operations, perf, records, recovery, view, wipe};

pub type ReplyFuture<'a> = BoxFuture<'a, Result<ControlReply, ControlClientError>>;

/// A way to the metadata service: a [`ControlClient`], a wrapper with its own timeout, or a test's state machine.
pub trait MetadataService: Send + Sync + 'static {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_>;
}

impl MetadataService for ControlClient {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        ControlClient::request(self, request)
    }
}

impl dyn MetadataService {
    /// Sends a request and unpacks its reply.
    pub async fn call<T: FromReply>(&self, request: ControlRequest) -> Result<T, ControlClientError> {
        T::from_reply(self.request(request).await?)
    }
}

impl ControlClient {
    /// Sends a request and unpacks its reply.
    pub async fn call<T: FromReply>(&self, request: ControlRequest) -> Result<T, ControlClientError> {
        T::from_reply(self.request(request).await?)
    }
}

impl ControlClientError {
    /// The error for a reply that lacks what was requested. The node has another version, or one side has a bug.
    pub fn missing(what: &'static str) -> ControlClientError {
        ControlClientError::Protocol { address: "the metadata service".to_owned(), source: ProtoError::Missing(what) }
    }
}

/// Returns `None` if the subject of the request does not exist.
pub fn if_found<T>(result: Result<T, ControlClientError>) -> Result<Option<T>, ControlClientError> {
    match result {
        Err(ControlClientError::Refused(ControlError::NotFound { .. })) => Ok(None),
        other => other.map(Some),
    }
}

/// Returns `None` if the leader runs a version that lacks the request.
pub fn if_understood<T>(result: Result<T, ControlClientError>) -> Result<Option<T>, ControlClientError> {
    match result {
        Err(ControlClientError::NotUnderstood { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// The contents of one kind of reply.
pub trait FromReply: Sized {
    /// Fails with [`ControlClientError::Protocol`] for another kind.
    fn from_reply(reply: ControlReply) -> Result<Self, ControlClientError>;
}

/// Makes all kinds of reply fail alike. A function cannot take a variant as a pattern.
macro_rules! replies {
    ($($contents:ty: $reply:pat => $value:expr;)*) => {$(
        impl FromReply for $contents {
            fn from_reply(reply: ControlReply) -> Result<Self, ControlClientError> {
                use ControlReply::*;
                match reply {
                    $reply => Ok($value),
                    _ => Err(ControlClientError::missing(stringify!($contents))),
                }
            }
        }
    )*};
}

replies! {
    view::PoolInfo: Pool(it) => it;
    Vec<view::PoolInfo>: Pools(it) => it;
    control::VolumeInfo: Volume(it) => it;
    Vec<control::VolumeInfo>: Volumes(it) => it;
    control::SnapshotInfo: Snapshot(it) => it;
    Vec<control::SnapshotInfo>: Snapshots(it) => it;
    control::SnapshotGroupInfo: SnapshotGroup(it) => it;
    Vec<control::SnapshotGroupInfo>: SnapshotGroups(it) => it;
    Vec<control::ScheduledSnapshot>: Scheduled(it) => it;
    Vec<control::BinInfo>: Bin(it) => it;
    Vec<wipe::WipeInfo>: Wipes(it) => it;
    control::AttachmentInfo: Attachment(it) => it;
    Vec<control::AttachmentInfo>: Attachments(it) => it;
    control::AttachGrant: Opened(it) => it;
    (OsdId, ClusterId): OsdCreated { osd, cluster } => (osd, cluster);
    view::ClusterView: View(it) => *it;
    control::ServiceStatus: Status(it) => it;
    (u64, Vec<PgId>): Scrub { number, pgs } => (number, pgs);
    Vec<perf::OsdPerf>: Perf(it) => it;
    control::SpaceReport: Space(it) => it;
    job::JobInfo: Job(it) => *it;
    Vec<job::JobInfo>: Jobs(it) => it;
    Changed: RecordsChanged { revision, reply } => Changed { revision, reply: reply.map(|reply| *reply) };
    records::RecordsDelta: Records(it) => it;
    layout::MovePlan: MovePlan(it) => *it;
    Vec<control::MdsNode>: MdsNodes(it) => it;
    daemon::LevelReport: Levels(it) => it;
    audit::AuditPage: Audit(it) => it;
    Vec<u8>: MdsBackup(it) | Clients(it) => it;
    operations::Settings: Settings(it) => it;
    Vec<daemon::GatewayInfo>: Gateways(it) => it;
    recovery::RecoveryStatus: Recovery(it) => it;
    monitoring::MonitorStatus: Monitor(it) => *it;
    Vec<monitoring::DaemonLoad>: Load(it) => it;
    monitoring::Summary: Summary(it) => it;
    monitoring::EventPage: Events(it) => it;
    monitoring::ActivityStatus: Activity(it) => *it;
    mirror::MirrorList: Mirrors(it) => *it;
    EncryptionReply: Encryption(it) => *it;
    ashlar_types::locality::LocalPools: LocalPools(it) => it;
    ashlar_types::lock::LockPage: Locks(it) => it;
    Vec<ashlar_types::source::Importing>: Importing(it) => it;
}

/// Does the same for the kinds of [`EncryptionReply`].
macro_rules! encryption_replies {
    ($($contents:ty: $kind:ident;)*) => {$(
        impl FromReply for $contents {
            fn from_reply(reply: ControlReply) -> Result<Self, ControlClientError> {
                match EncryptionReply::from_reply(reply)? {
                    EncryptionReply::$kind(it) => Ok(it),
                    _ => Err(ControlClientError::missing(stringify!($contents))),
                }
            }
        }
    )*};
}

encryption_replies! {
    Option<encryption::VolumeKey>: Key;
    encryption::KeyStatus: Status;
    Vec<encryption::Erasure>: Erasures;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_of_another_kind_is_an_error_but_not_a_refusal() {
        let unpack = Vec::<control::VolumeInfo>::from_reply;
        assert!(unpack(ControlReply::Volumes(Vec::new())).expect("the expected kind").is_empty());
        let other = if_found(if_understood(unpack(ControlReply::Pools(Vec::new()))));
        assert!(matches!(other, Err(ControlClientError::Protocol { .. })), "{other:?}");
    }
}
