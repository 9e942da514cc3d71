//! The control protocol on the network: gRPC around the plain types of `ashlar_types::control` and `ashlar_types::view`.
//!
//! - [`proto`]: what is generated from proto/control.proto; servers implement its service traits.
//! - [`encode_request`] and [`convert`]: plain types to messages and back. What comes from the network is checked; a
//!   [`ProtoError`] names the field.
//! - [`ControlClient`]: finds the leader, retries what is safe to retry, watches the view, sends heartbeats.
//! - [`MetadataService`] and [`FromReply`]: typed calls.
//! - [`records`]: the client of the records in which services keep their state.

pub mod administrators;
mod call;
pub mod claim;
mod client;
pub mod convert;
mod dial;
mod liveness;
mod machine;
mod message;
mod notice;
mod overwrites;
pub mod records;
mod release_0_4;
mod resolver;

pub use call::{FromReply, MetadataService, ReplyFuture, if_found, if_understood};
pub use client::{
    Applicant, Backoff, ControlClient, ControlClientError, HEARTBEAT_PERIOD, HeartbeatStream, Joined, LEVEL_HEADER,
    Response, claimed_user, on_behalf_of, presented_ticket, request_on, with_current_user, with_ticket,
};
pub use convert::{Interest, ProtoError};
pub use dial::{DialError, Security, Untrusted, dial};
pub use machine::Machine;
pub use message::encode_request;
pub use notice::LockoutNotice;
pub use overwrites::{Overwrites, RESTORE_PREFIX};
pub use release_0_4::AnswerForm;
pub use resolver::resolve;

/// The largest message taken, in bytes: a view or a Raft snapshot of a large cluster.
pub const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// Generated from proto/control.proto.
pub mod proto {
    // Generated code keeps its own style.
    #![allow(clippy::all, missing_debug_implementations)]
    tonic::include_proto!("ashlar.control.v1");
}

#[cfg(test)]
mod tests;
