//! iSCSI: a front end over [`ashlar_types::BlockDevice`]. `protocol` is the transport, RFC 7143, without I/O; `scsi` is what a disk answers to SCSI's
//! commands (SPC-4, SBC-3), without I/O as well; `server` is the thin tokio shell around both. None knows anything of the cluster.

pub mod protocol;
pub mod scsi;
pub mod server;

pub use protocol::{Access, Chap, Credentials, Names, Refusal};
pub use server::{
    Opened, Pass, Portal, Server, SessionInfo, Settings, Tap, TargetEntry, Targets, TargetsFuture, Tenure,
};
