//! The messages of the data protocol, grouped by who speaks: clients, then OSDs among themselves. Each exchange has its file. The
//! R-numbers are the invariants of docs/internals/replication.md. The order of fields means nothing here: the bytes are
//! in body.rs.

mod activation;
mod floor;
mod grant;
mod hello;
mod io;
mod join;
mod progress;
mod repair;
mod write;

pub use activation::*;
pub use floor::*;
pub use grant::*;
pub use hello::*;
pub use io::*;
pub use join::*;
pub use progress::*;
pub use repair::*;
pub use write::*;

use crate::coded::{CodedPush, ShardReply, ShardRequest};
use crate::probe::Probe;
use ashlar_types::capability::Signature;
use ashlar_types::{Epoch, Version};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Hello(Hello),
    SignedHello(SignedHello),
    HelloReply(HelloReply),
    /// The connection's hello, signed with a newer key. Has no reply: a connection that is not renewed is closed when its key expires.
    Renew(Signature),
    /// Ends one channel of a shared connection, from either side. Has no reply. Only shells send and handle it.
    Close,
    Probe(Probe),
    ProbeReply(Probe),

    IoRequest(IoRequest),
    IoReply(IoReply),
    /// Has no reply: it stands before the requests that need it.
    Stack(Stack),
    SignedStack(SignedStack),
    OverRequest(OverRequest),
    OverReply(OverReply),
    LayersRequest(LayersRequest),
    LayersReply(LayersReply),

    Prepare(Prepare),
    Prepared(Prepared),
    /// Has no reply: a commit that is not heard of is told again by R4.
    Commit(Commit),
    LeaseRequest(LeaseRequest),
    LeaseGrant(LeaseGrant),
    CreditRequest(CreditRequest),
    CreditGrant(CreditGrant),
    ReservedRequest(ReservedRequest),
    ReservedGrant(ReservedGrant),
    Promise(Promise),
    PromiseReply(PromiseReply),
    BriefPromise(BriefPromise),
    BriefPromiseReply(BriefPromiseReply),
    Decide(Decide),
    Decided(Decided),
    RaiseFloor(RaiseFloor),
    FloorRaised(FloorRaised),
    JoinStart(JoinStart),
    JoinChunks(JoinChunks),
    Push(Push),
    Pushed(Pushed),
    FetchRequest(FetchRequest),
    FetchReply(FetchReply),
    DigestRequest(DigestRequest),
    DigestReply(DigestReply),

    CodedPush(CodedPush),
    ShardRequest(ShardRequest),
    ShardReply(ShardReply),
    /// Credit for a destage. That frees more than it takes, so it may come out of the part of the reserve that recovery has.
    DestageRequest(ReservedRequest),
    DestageGrant(ReservedGrant),

    Progress(Progress),
    Relay(Relay),
    RelayReply(RelayReply),
    Forward(Forward),
    StagedWrite(Box<StagedWrite>),
    /// A prepare without its payload, which the member has from the client's [`StagedWrite`].
    StagedPrepare(Prepare),
    WriteReceipt(WriteReceipt),
    /// Client → OSD, before a stack: the volume's placement key, if that does not follow from its id. No reply.
    SliceKey(u64),
}

impl Message {
    /// Whether whoever receives it says something in return. Of a reply, false.
    pub fn is_answered(&self) -> bool {
        match self {
            Message::Hello(_)
            | Message::SignedHello(_)
            | Message::Probe(_)
            | Message::IoRequest(_)
            | Message::OverRequest(_)
            | Message::LayersRequest(_)
            | Message::Prepare(_)
            | Message::Forward(_)
            | Message::StagedWrite(_)
            | Message::StagedPrepare(_)
            | Message::LeaseRequest(_)
            | Message::CreditRequest(_)
            | Message::ReservedRequest(_)
            | Message::Promise(_)
            | Message::BriefPromise(_)
            | Message::Decide(_)
            | Message::RaiseFloor(_)
            | Message::Relay(_)
            | Message::JoinStart(_)
            | Message::Push(_)
            | Message::FetchRequest(_)
            | Message::CodedPush(_)
            | Message::ShardRequest(_)
            | Message::DestageRequest(_)
            | Message::DigestRequest(_) => true,
            Message::Commit(_)
            | Message::Stack(_)
            | Message::SignedStack(_)
            | Message::Renew(_)
            | Message::SliceKey(_)
            | Message::Close
            | Message::HelloReply(_)
            | Message::ProbeReply(_)
            | Message::IoReply(_)
            | Message::OverReply(_)
            | Message::LayersReply(_)
            | Message::Prepared(_)
            | Message::WriteReceipt(_)
            | Message::LeaseGrant(_)
            | Message::CreditGrant(_)
            | Message::ReservedGrant(_)
            | Message::PromiseReply(_)
            | Message::BriefPromiseReply(_)
            | Message::Decided(_)
            | Message::FloorRaised(_)
            | Message::RelayReply(_)
            | Message::JoinChunks(_)
            | Message::Pushed(_)
            | Message::FetchReply(_)
            | Message::ShardReply(_)
            | Message::DestageGrant(_)
            | Message::Progress(_)
            | Message::DigestReply(_) => false,
        }
    }
}

/// Why a member did not do as it was told, or that it did. Part of most replies between OSDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Done and durable.
    Ok,
    /// R3: a higher epoch was promised.
    WrongEpoch { promised: Epoch },
    /// R9: the chunk's newest version is another than the named predecessor.
    Mismatch { newest: Version },
    /// No credit was granted for it, or the disk is full.
    NoSpace,
    /// The payload doesn't match its checksums.
    BadChecksum,
    /// R5: it cannot answer yet, because a lease that it granted still runs; it will answer by itself.
    NotYet,
    /// It has no such thing (any more).
    Missing,
}
