//! The data protocol: what OSDs, gateways and other OSDs say to each other over TCP, and the bytes of it.
//!
//! [`Message`] is the plain form that cores handle; [`encode`] and [`Encoder`] turn it into frames, [`Decoder`] turns a stream back.
//! A connection is opened by one side, which sends requests; the other side sends replies on the same connection.

#![forbid(unsafe_code)]

mod body;
mod channel;
mod claim;
mod coded;
mod compact;
mod decoder;
mod error;
mod fences;
mod field;
mod frame;
mod message;
mod probe;
#[cfg(test)]
mod tests;

pub use channel::{Backlog, CHANNELS_MAX, Channel, queued_bytes};
pub use claim::{Claim, Rejection, capability_of, derive_key};
pub use coded::{Coded, CodedPush, Content, Entry, PushedStripes, ShardReply, ShardRequest};
pub use decoder::Decoder;
pub use error::FrameError;
pub use field::MAX_LIST_ITEMS;
pub use frame::{
    DataVersion, EncodedFrame, Encoder, FRAME_ALIGN, HEADER_BYTES, Kind, MAX_BODY_BYTES, MAX_FRAME_BYTES,
    MAX_PAYLOAD_BYTES, encode,
};
pub use message::{
    BlockState, BriefPromise, BriefPromiseReply, Change, ClientHello, Commit, CreditGrant, CreditRequest, Decide,
    Decided, Decision, DigestEntry, DigestReply, DigestRequest, FetchReply, FetchRequest, FloorRaised, Forward, Hello,
    HelloReply, HelloStatus, IoKind, IoReply, IoRequest, IoStatus, JoinChunks, JoinMeta, JoinStart, LayerRun,
    LayersReply, LayersRequest, LeaseGrant, LeaseRequest, Message, Outcome, OverReply, OverRequest, PeerHello, Prepare,
    Prepared, Progress, Promise, PromiseReply, Push, Pushed, PushedBlock, RaiseFloor, Relay, RelayReply, RelayedFloor,
    Report, ReportedChunk, ReportedWrite, ReservedGrant, ReservedRequest, RetryId, STACKS_KEPT, Scope, SignedHello,
    SignedStack, Stack, StagedWrite, WriteMeta, WriteReceipt,
};
pub use probe::{PathTest, Probe};

/// R28: for how long after it has asked for a clone's extents a client may trust the answer, and earlier ones.
pub const MAP_LEASE: ashlar_types::Duration = ashlar_types::Duration::from_millis(200);
