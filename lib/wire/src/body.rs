//! Encodes and decodes message bodies. The order of fields here defines the format; their order in message/ does not.
//! Enum tags are numbered explicitly and never reused (W3).
//!
//! A payload is not part of the body. This module checks that the two agree, except in a client's request, to which the
//! core replies with `Invalid`.

use crate::coded::{Coded, CodedPush, Content, Entry, PushedStripes, ShardReply, ShardRequest};
use crate::error::FrameError;
use crate::field::{Field, Reader};
use crate::frame::Kind;
use crate::message::{
    BlockState, BriefPromise, BriefPromiseReply, Change, ClientHello, Commit, CreditGrant, CreditRequest, Decide,
    Decided, Decision, DigestEntry, DigestReply, DigestRequest, FetchReply, FetchRequest, FloorRaised, Forward, Hello,
    HelloReply, HelloStatus, IoKind, IoReply, IoRequest, IoStatus, JoinChunks, JoinMeta, JoinStart, LayerRun,
    LayersReply, LayersRequest, LeaseGrant, LeaseRequest, Message, Outcome, OverReply, OverRequest, PeerHello, Prepare,
    Prepared, Progress, Promise, PromiseReply, Push, Pushed, PushedBlock, RaiseFloor, Relay, RelayReply, RelayedFloor,
    Report, ReportedChunk, ReportedWrite, ReservedGrant, ReservedRequest, RetryId, Scope, SignedHello, SignedStack,
    Stack, StagedWrite, WriteMeta, WriteReceipt,
};
use crate::probe::Probe;
use ashlar_types::capability::{Secret, Signature};
use ashlar_types::history::Position;
use ashlar_types::view::{Fences, Floor, PgConfig};
use ashlar_types::{
    AttachmentId, BLOCK_BYTES, BLOCKS_PER_CHUNK, BlockIndex, BlockRange, BootId, ChunkId, ChunkIndex, ClusterId, Crc,
    Epoch, Generation, KeyNumber, LayerId, OpId, OpNumber, OsdId, PgId, PoolId, Revision, STACK_LAYERS_MAX, SessionId,
    StackRevision, Tick, Version, VolumeId,
};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;

/// Appends a message's body, and returns its payload.
pub(crate) fn put<'m>(message: &'m Message, out: &mut BytesMut) -> &'m Bytes {
    static NO_PAYLOAD: Bytes = Bytes::new();
    match message {
        Message::Hello(m) => m.put(out),
        Message::SignedHello(m) => m.put(out),
        Message::SignedStack(m) => m.put(out),
        Message::Renew(m) => m.put(out),
        Message::SliceKey(key) => key.put(out),
        Message::Close => {}
        Message::Probe(m) | Message::ProbeReply(m) => m.put(out),
        Message::HelloReply(m) => m.put(out),
        Message::IoRequest(m) => {
            m.put(out);
            return &m.payload;
        }
        Message::IoReply(m) => {
            m.put(out);
            return &m.payload;
        }
        Message::OverRequest(m) => {
            m.put(out);
            return &m.request.payload;
        }
        Message::OverReply(m) => {
            m.put(out);
            return &m.reply.payload;
        }
        Message::LayersRequest(m) => m.put(out),
        Message::LayersReply(m) => m.put(out),
        Message::Prepare(m) => {
            m.put(out);
            return &m.payload;
        }
        Message::Stack(m) => m.put(out),
        Message::Prepared(m) => m.put(out),
        Message::Commit(m) => m.put(out),
        Message::LeaseRequest(m) => m.put(out),
        Message::LeaseGrant(m) => m.put(out),
        Message::CreditRequest(m) => m.put(out),
        Message::CreditGrant(m) => m.put(out),
        Message::ReservedRequest(m) => m.put(out),
        Message::ReservedGrant(m) => m.put(out),
        Message::Promise(m) => m.put(out),
        Message::PromiseReply(m) => m.put(out),
        Message::BriefPromise(m) => m.put(out),
        Message::BriefPromiseReply(m) => m.put(out),
        Message::Decide(m) => m.put(out),
        Message::Decided(m) => m.put(out),
        Message::RaiseFloor(m) => m.put(out),
        Message::FloorRaised(m) => m.put(out),
        Message::JoinStart(m) => m.put(out),
        Message::JoinChunks(m) => m.put(out),
        Message::Push(m) => {
            m.put(out);
            return &m.payload;
        }
        Message::Pushed(m) => m.put(out),
        Message::FetchRequest(m) => m.put(out),
        Message::FetchReply(m) => {
            m.put(out);
            return &m.payload;
        }
        Message::DigestRequest(m) => m.put(out),
        Message::DigestReply(m) => m.put(out),
        Message::CodedPush(m) => {
            m.put(out);
            return &m.push.payload;
        }
        Message::ShardRequest(m) => m.put(out),
        Message::ShardReply(m) => {
            m.put(out);
            return &m.payload;
        }
        Message::DestageRequest(m) => m.put(out),
        Message::DestageGrant(m) => m.put(out),
        Message::Progress(m) => m.put(out),
        Message::Relay(m) => m.put(out),
        Message::RelayReply(m) => m.put(out),
        Message::Forward(m) => m.put(out),
        Message::StagedWrite(m) => {
            m.put(out);
            return &m.request.payload;
        }
        Message::StagedPrepare(m) => m.put(out),
        Message::WriteReceipt(m) => m.put(out),
    }
    &NO_PAYLOAD
}

/// Decodes a complete body, and attaches the payload to the message.
pub(crate) fn get(kind: Kind, body: &[u8], payload: Bytes) -> Result<Message, FrameError> {
    let from = &mut Reader::new(kind, body);
    let message = match kind {
        Kind::Hello => Message::Hello(Field::get(from)?),
        Kind::SignedHello => Message::SignedHello(Field::get(from)?),
        Kind::SignedStack => Message::SignedStack(Field::get(from)?),
        Kind::SliceKey => Message::SliceKey(Field::get(from)?),
        Kind::Renew => Message::Renew(Field::get(from)?),
        Kind::Close => Message::Close,
        Kind::Probe => Message::Probe(Field::get(from)?),
        Kind::ProbeReply => Message::ProbeReply(Field::get(from)?),
        Kind::HelloReply => Message::HelloReply(Field::get(from)?),
        Kind::IoRequest => Message::IoRequest(detect_compare_and_write(IoRequest { payload, ..IoRequest::get(from)? })),
        Kind::IoReply => Message::IoReply(IoReply { payload, ..IoReply::get(from)? }),
        Kind::OverRequest => {
            let OverRequest { request, base } = Field::get(from)?;
            Message::OverRequest(OverRequest {
                request: detect_compare_and_write(IoRequest { payload, ..request }),
                base,
            })
        }
        Kind::OverReply => {
            let OverReply { reply, unwritten } = Field::get(from)?;
            Message::OverReply(OverReply { reply: IoReply { payload, ..reply }, unwritten })
        }
        Kind::LayersRequest => Message::LayersRequest(Field::get(from)?),
        Kind::LayersReply => Message::LayersReply(Field::get(from)?),
        Kind::Prepare => Message::Prepare(Prepare { payload, ..Prepare::get(from)? }),
        Kind::Stack => Message::Stack(Field::get(from)?),
        Kind::Prepared => Message::Prepared(Field::get(from)?),
        Kind::Commit => Message::Commit(Field::get(from)?),
        Kind::LeaseRequest => Message::LeaseRequest(Field::get(from)?),
        Kind::LeaseGrant => Message::LeaseGrant(Field::get(from)?),
        Kind::CreditRequest => Message::CreditRequest(Field::get(from)?),
        Kind::CreditGrant => Message::CreditGrant(Field::get(from)?),
        Kind::ReservedRequest => Message::ReservedRequest(Field::get(from)?),
        Kind::ReservedGrant => Message::ReservedGrant(Field::get(from)?),
        Kind::Promise => Message::Promise(Field::get(from)?),
        Kind::PromiseReply => Message::PromiseReply(Field::get(from)?),
        Kind::BriefPromise => Message::BriefPromise(Field::get(from)?),
        Kind::BriefPromiseReply => Message::BriefPromiseReply(Field::get(from)?),
        Kind::Decide => Message::Decide(Field::get(from)?),
        Kind::Decided => Message::Decided(Field::get(from)?),
        Kind::RaiseFloor => Message::RaiseFloor(Field::get(from)?),
        Kind::FloorRaised => Message::FloorRaised(Field::get(from)?),
        Kind::JoinStart => Message::JoinStart(Field::get(from)?),
        Kind::JoinChunks => Message::JoinChunks(Field::get(from)?),
        Kind::Push => Message::Push(Push { payload, ..Push::get(from)? }),
        Kind::Pushed => Message::Pushed(Field::get(from)?),
        Kind::FetchRequest => Message::FetchRequest(Field::get(from)?),
        Kind::FetchReply => Message::FetchReply(FetchReply { payload, ..FetchReply::get(from)? }),
        Kind::DigestRequest => Message::DigestRequest(Field::get(from)?),
        Kind::DigestReply => Message::DigestReply(Field::get(from)?),
        Kind::CodedPush => {
            let CodedPush { push, stripes } = Field::get(from)?;
            Message::CodedPush(CodedPush { push: Push { payload, ..push }, stripes })
        }
        Kind::ShardRequest => Message::ShardRequest(Field::get(from)?),
        Kind::ShardReply => Message::ShardReply(ShardReply { payload, ..ShardReply::get(from)? }),
        Kind::DestageRequest => Message::DestageRequest(Field::get(from)?),
        Kind::DestageGrant => Message::DestageGrant(Field::get(from)?),
        Kind::Progress => Message::Progress(Field::get(from)?),
        Kind::Relay => Message::Relay(Field::get(from)?),
        Kind::RelayReply => Message::RelayReply(Field::get(from)?),
        Kind::Forward => Message::Forward(Field::get(from)?),
        Kind::StagedWrite => {
            let StagedWrite { request, is_over, copies } = Field::get(from)?;
            let request = detect_compare_and_write(IoRequest { payload, ..request });
            Message::StagedWrite(Box::new(StagedWrite { request, is_over, copies }))
        }
        Kind::StagedPrepare => Message::StagedPrepare(Field::get(from)?),
        Kind::WriteReceipt => Message::WriteReceipt(Field::get(from)?),
    };
    match contradiction(&message) {
        Some(what) => Err(from.contradiction(what)),
        None => from.finish().map(|()| message),
    }
}

/// A compare-and-write is encoded as a `Write` within one block with one extra CRC.
fn detect_compare_and_write(mut request: IoRequest) -> IoRequest {
    let is_in_one_block = || BlockRange::covering(request.offset, request.len).is_some_and(|range| range.count() == 1);
    if request.kind == IoKind::Write && request.crcs.len() == 2 && is_in_one_block() {
        request.kind = IoKind::CompareAndWrite;
    }
    request
}

impl Field for IoKind {
    const MIN_BYTES: usize = 1;
    fn put(&self, out: &mut BytesMut) {
        let tag: u8 = match self {
            IoKind::Read => 1,
            IoKind::Write | IoKind::CompareAndWrite => 2,
            IoKind::Zero => 3,
            IoKind::Extents => 4,
            IoKind::Fill => 5,
        };
        tag.put(out);
    }
    fn get(from: &mut Reader<'_>) -> Result<IoKind, FrameError> {
        match u8::get(from)? {
            1 => Ok(IoKind::Read),
            2 => Ok(IoKind::Write),
            3 => Ok(IoKind::Zero),
            4 => Ok(IoKind::Extents),
            5 => Ok(IoKind::Fill),
            other => Err(from.bad_tag("IoKind", other)),
        }
    }
}

/// Returns the inconsistency in the runs of a reply, if there is one.
fn runs_contradiction(runs: &[LayerRun]) -> Option<&'static str> {
    let blocks: u64 = runs.iter().map(|run| u64::from(run.count)).sum();
    if blocks > u64::from(BLOCKS_PER_CHUNK) || runs.iter().any(|run| run.count == 0) {
        return Some("a run is empty, or the runs exceed a chunk");
    }
    if runs.iter().any(|run| run.depth.is_none() && run.has_data) {
        return Some("a run has data but no layer");
    }
    let is_deep = |run: &LayerRun| run.depth.is_some_and(|depth| usize::from(depth) >= STACK_LAYERS_MAX);
    runs.iter().any(is_deep).then_some("a layer exceeds the maximum stack depth")
}

fn push_contradiction(push: &Push, stripes: &PushedStripes) -> Option<&'static str> {
    let present = push.blocks.iter().filter(|b| b.state.crc.is_some()).count() + stripes.local_crcs().count();
    if push.payload.len() != present * BLOCK_BYTES as usize {
        return Some("the payload does not match the present blocks");
    }
    let is_in_order = push.blocks.is_sorted_by(|a, b| a.block < b.block) && stripes.is_well_formed();
    (!is_in_order).then_some("the blocks are not in ascending order")
}

/// Returns the inconsistency between a message's fields, lists and payload, if there is one.
fn contradiction(message: &Message) -> Option<&'static str> {
    let block = BLOCK_BYTES as usize;
    match message {
        Message::IoRequest(m)
        | Message::OverRequest(OverRequest { request: m, .. })
        | Message::LayersRequest(LayersRequest { request: m })
            if m.crcs.len() > BLOCKS_PER_CHUNK as usize =>
        {
            Some("more CRCs than a chunk has blocks")
        }
        Message::StagedWrite(m) if m.request.crcs.len() > BLOCKS_PER_CHUNK as usize => {
            Some("more CRCs than a chunk has blocks")
        }
        Message::StagedPrepare(m) if !matches!(m.write.change, Change::Write { .. }) => {
            Some("a staged change that is not a write")
        }
        Message::OverRequest(m) if m.base.len() > 2 => Some("parent data for more than two blocks"),
        Message::OverReply(m) if !m.unwritten.is_sorted_by(|a, b| a.end() < b.first().0) => {
            Some("the unwritten ranges are out of order or adjacent")
        }
        Message::IoReply(m) | Message::OverReply(OverReply { reply: m, .. }) => {
            let present = m.blocks.iter().flatten().count();
            let is_right = m.payload.is_empty() || m.payload.len() == present * block;
            (!is_right).then_some("the payload does not match the present blocks")
        }
        Message::LayersReply(m) => runs_contradiction(&m.runs),
        Message::Stack(m) | Message::SignedStack(SignedStack { stack: m, .. }) if m.layers.is_empty() => {
            Some("a stack without layers")
        }
        Message::Stack(m) | Message::SignedStack(SignedStack { stack: m, .. }) if m.layers.len() > STACK_LAYERS_MAX => {
            Some("too many layers for a stack")
        }
        Message::Prepare(m) => match &m.write.change {
            Change::Write { range, crcs } => {
                let is_right = m.payload.len() == range.bytes() as usize && crcs.len() == usize::from(range.count());
                (!is_right).then_some("the payload or its CRCs do not match the range")
            }
            Change::Zero { .. } => (!m.payload.is_empty()).then_some("a zero request with a payload"),
            Change::Merge { .. } if !m.payload.is_empty() => Some("a merge with a payload"),
            Change::Merge { from, .. } => {
                (*from >= m.write.chunk.layer).then_some("a merge whose source layer is not below its target")
            }
            Change::Coded(coded) if !coded.is_well_formed() => Some("entries out of order or out of place"),
            Change::Coded(coded) => (m.payload.len() != coded.local_crcs().count() * block)
                .then_some("the payload does not match the present blocks"),
        },
        Message::Push(m) => push_contradiction(m, &PushedStripes::default()),
        Message::CodedPush(m) => push_contradiction(&m.push, &m.stripes),
        Message::ShardReply(m) => {
            let present = m.states.iter().filter(|state| state.crc.is_some()).count();
            let is_right = m.states.len() == usize::from(m.request.range.count()) && m.payload.len() == present * block;
            (!is_right).then_some("the payload or its states do not match the range")
        }
        Message::FetchReply(m) => {
            let expected = if m.outcome == Outcome::Ok { block } else { 0 };
            (m.payload.len() != expected).then_some("the payload does not match the outcome")
        }
        _ => None,
    }
}

/// Lists a struct's fields in wire order, once for encoding and decoding, so that the two cannot differ. `+ payload`
/// marks a struct with a payload, which is not part of the body.
macro_rules! layout {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? } $(+ $payload:ident)?)*) => {$(
        impl Field for $name {
            const MIN_BYTES: usize = 0 $(+ <$type as Field>::MIN_BYTES)*;
            #[inline]
            fn put(&self, out: &mut BytesMut) {
                $(<$type as Field>::put(&self.$field, out);)*
            }
            #[inline]
            fn get(from: &mut Reader<'_>) -> Result<$name, FrameError> {
                $(let $field = <$type as Field>::get(from)?;)*
                Ok($name { $($field,)* $($payload: Bytes::new())? })
            }
        }
        #[cfg(test)]
        impl crate::tests::sample::Sample for $name {
            fn sample(rng: &mut crate::tests::sample::Rng) -> $name {
                $(let $field = <$type as crate::tests::sample::Sample>::sample(rng);)*
                $name { $($field,)* $($payload: Bytes::new())? }
            }
        }
    )*};
}

/// Like `layout!`, for newtypes.
macro_rules! newtype {
    ($($name:ident($inner:ty))*) => {$(
        impl Field for $name {
            const MIN_BYTES: usize = <$inner as Field>::MIN_BYTES;
            #[inline]
            fn put(&self, out: &mut BytesMut) {
                self.0.put(out);
            }
            #[inline]
            fn get(from: &mut Reader<'_>) -> Result<$name, FrameError> {
                <$inner as Field>::get(from).map($name)
            }
        }
        #[cfg(test)]
        impl crate::tests::sample::Sample for $name {
            fn sample(rng: &mut crate::tests::sample::Rng) -> $name {
                $name(crate::tests::sample::Sample::sample(rng))
            }
        }
    )*};
}

/// Like `layout!`, for enums without fields, which take one byte.
macro_rules! tags {
    ($($name:ident { $($variant:ident = $number:literal),* $(,)? })*) => {$(
        impl Field for $name {
            const MIN_BYTES: usize = 1;
            #[inline]
            fn put(&self, out: &mut BytesMut) {
                let tag: u8 = match self { $($name::$variant => $number,)* };
                tag.put(out);
            }
            #[inline]
            fn get(from: &mut Reader<'_>) -> Result<$name, FrameError> {
                match u8::get(from)? {
                    $($number => Ok($name::$variant),)*
                    other => Err(from.bad_tag(stringify!($name), other)),
                }
            }
        }
        #[cfg(test)]
        impl crate::tests::sample::Sample for $name {
            fn sample(rng: &mut crate::tests::sample::Rng) -> $name {
                *rng.pick(&[$($name::$variant),*])
            }
        }
    )*};
}

newtype! {
    AttachmentId(u64) BootId(u64) ChunkIndex(u32) ClusterId(u128) Crc(u32) Epoch(u32) Generation(u32) LayerId(u64)
    OpNumber(u64) OsdId(u32) PoolId(u32) SessionId(u64) StackRevision(u32) Tick(u64) VolumeId(u64)
    KeyNumber(u64) Revision(u64) Secret([u8; 32])
}

tags! {
    HelloStatus { Welcome = 1, WrongCluster = 2, WrongOsd = 3, Stale = 4, Starting = 5, Denied = 6, Expired = 7 }
    IoStatus {
        Ok = 1, WrongEpoch = 2, Retry = 3, NoSpace = 4, Fenced = 5, StaleStack = 6, LayerGone = 7, StaleOp = 8,
        Invalid = 9, Medium = 10, BadChecksum = 11, NeedsBase = 12, Written = 13, OkBusy = 14, Differs = 15,
    }
}

layout! {
    PgId { pool: PoolId, index: u32 }
    ChunkId { layer: LayerId, index: ChunkIndex }
    OpId { session: SessionId, number: OpNumber }
    PgConfig {
        pg: PgId, epoch: Epoch, members: Vec<OsdId>, in_sync: Vec<OsdId>, primary: Option<OsdId>, primary_boot: BootId,
        min_size: u8,
    }

    Hello { cluster: ClusterId, to: OsdId, from: PeerHello, connection: u64 }
    ClientHello {
        session: SessionId, volume: VolumeId, attachment: AttachmentId, generation: Generation, read_only: bool,
    }
    HelloReply { osd: OsdId, boot: BootId, status: HelloStatus }
    Signature { key: KeyNumber, tag: Secret }
    Scope { pool: PoolId, layers_only: bool }
    SignedHello { hello: Hello, scope: Option<Scope>, signature: Signature }
    SignedStack { stack: Stack, signature: Signature }
    Probe { padding: Vec<u8> }

    IoRequest {
        op: OpId, lowest_unanswered: OpNumber, pg: PgId, epoch: Epoch, volume: VolumeId, attachment: AttachmentId,
        generation: Generation, stack_revision: StackRevision, chunk: ChunkId, offset: u32, len: u32, kind: IoKind,
        crcs: Vec<Crc>,
    } + payload
    IoReply { op: OpId, status: IoStatus, epoch: Epoch, blocks: Vec<Option<Crc>> } + payload

    Stack { revision: StackRevision, layers: Vec<LayerId> }
    OverRequest { request: IoRequest, base: Vec<Crc> }
    OverReply { reply: IoReply, unwritten: Vec<BlockRange> }
    LayersRequest { request: IoRequest }
    LayersReply { op: OpId, epoch: Epoch, runs: Vec<LayerRun>, next: Option<ChunkIndex> }
    LayerRun { count: u16, depth: Option<u16>, has_data: bool }

    WriteMeta {
        chunk: ChunkId, version: Version, prev: Version, op: OpId, lowest_unanswered: OpNumber, volume: VolumeId,
        attachment: AttachmentId, generation: Generation, change: Change,
    }
    Prepare { pg: PgId, epoch: Epoch, write: WriteMeta } + payload
    Forward { pg: PgId, epoch: Epoch, chunk: ChunkId, version: Version, via: OsdId, to: OsdId }
    StagedWrite { request: IoRequest, is_over: bool, copies: Vec<OsdId> }
    WriteReceipt { op: OpId, version: Version, awaited: Vec<OsdId> }
    Prepared { pg: PgId, epoch: Epoch, chunk: ChunkId, version: Version, outcome: Outcome }
    Commit { pg: PgId, epoch: Epoch, committed: Vec<(ChunkId, Version)> }
    LeaseRequest { asked_at: Tick, pgs: Vec<(PgId, Epoch)> }
    LeaseGrant { asked_at: Tick, pgs: Vec<(PgId, Epoch)> }
    CreditRequest { pg: PgId, epoch: Epoch, wanted_total: u64, is_return: bool }
    CreditGrant { pg: PgId, epoch: Epoch, wanted_total: u64, granted_total: u64 }
    ReservedRequest { pg: PgId, epoch: Epoch, wanted_total: u64 }
    ReservedGrant { pg: PgId, epoch: Epoch, wanted_total: u64, granted_total: u64, is_reclaiming: bool }

    Promise { config: PgConfig, undecided: Vec<ChunkId> }
    PromiseReply { pg: PgId, epoch: Epoch, outcome: Outcome, report: Option<Report> }
    BriefPromise { promise: Promise, digests: BTreeMap<u8, u64> }
    BriefPromiseReply { reply: PromiseReply, differing: Vec<u8> }
    Report { damaged: bool, chunks: Vec<ReportedChunk>, fences: Fences }
    ReportedChunk { chunk: ChunkId, committed: Version, undecided: Vec<ReportedWrite> }
    ReportedWrite { version: Version, prev: Version, data_good: bool }
    Decide { pg: PgId, epoch: Epoch, decisions: Vec<Decision>, fences: Fences }
    Decision { chunk: ChunkId, keep: Version, commit: Version, rolled_back: Vec<Version> }
    Decided { pg: PgId, epoch: Epoch, outcome: Outcome }
    RaiseFloor { pg: PgId, epoch: Epoch, barrier: u64, fences: Fences }
    FloorRaised { pg: PgId, epoch: Epoch, barrier: u64, outcome: Outcome }
    Position { revision: Revision, era: u64 }
    Relay { view: Position, waiting: Vec<VolumeId>, pgs: Vec<(PgId, Epoch)>, floors: Vec<RelayedFloor> }
    RelayedFloor { barrier: u64, volume: VolumeId, pool: PoolId, floor: Floor }
    RelayReply { view: Position, passed: Vec<VolumeId> }
    Progress { oldest_micros: u64, ops_per_second: u32, is_catching_up: bool, storing: Vec<PgId>, reading: Vec<PgId> }

    JoinStart { pg: PgId, epoch: Epoch, join: u32, after: Option<ChunkId>, meta: Option<JoinMeta> }
    JoinMeta { fences: Fences, rolled_back: Vec<(ChunkId, Version)> }
    JoinChunks {
        pg: PgId, epoch: Epoch, join: u32, outcome: Outcome, after: Option<ChunkId>, chunks: Vec<(ChunkId, Version)>,
        last: bool,
    }
    Push {
        pg: PgId, epoch: Epoch, join: u32, chunk: ChunkId, from: Version, to: Version, blocks: Vec<PushedBlock>,
        ids: Vec<RetryId>,
    } + payload
    PushedBlock { block: BlockIndex, state: BlockState }
    BlockState { stamp: Version, crc: Option<Crc> }
    RetryId {
        op: OpId, lowest_unanswered: OpNumber, chunk: ChunkId, version: Version, volume: VolumeId,
        attachment: AttachmentId, generation: Generation,
    }
    Pushed { pg: PgId, epoch: Epoch, join: u32, chunk: ChunkId, to: Version, outcome: Outcome }
    FetchRequest { pg: PgId, epoch: Epoch, chunk: ChunkId, block: BlockIndex, stamp: Version, crc: Crc }
    FetchReply { pg: PgId, epoch: Epoch, chunk: ChunkId, block: BlockIndex, stamp: Version, outcome: Outcome } + payload

    DigestRequest { pg: PgId, epoch: Epoch, round: u64, chunks: Vec<ChunkId>, deep: bool }
    DigestReply { pg: PgId, epoch: Epoch, round: u64, outcome: Outcome, entries: Vec<DigestEntry> }
    DigestEntry { chunk: ChunkId, committed: Version, digest: Crc, bad: u16, next: Option<ChunkId> }

    Entry { at: BlockIndex, content: Content }
    Coded { range: BlockRange, blocks: Vec<Entry>, shards: Vec<Entry>, is_destage: bool, leaves_clean: bool }
    PushedStripes { blocks: Vec<(Version, Entry)>, shards: Vec<(Version, Entry)> }
    CodedPush { push: Push, stripes: PushedStripes }
    ShardRequest { pg: PgId, epoch: Epoch, question: u64, chunk: ChunkId, range: BlockRange, is_for_repair: bool }
    ShardReply { request: ShardRequest, outcome: Outcome, states: Vec<BlockState>, bad: Vec<BlockIndex> } + payload
}

impl Field for Content {
    const MIN_BYTES: usize = 1;
    fn put(&self, out: &mut BytesMut) {
        let tag: u8 = match self {
            Content::Zero => 1,
            Content::Here(_) => 2,
            Content::Elsewhere(_) => 3,
            Content::Striped(_) => 4,
        };
        tag.put(out);
        self.crc().iter().for_each(|crc| crc.put(out));
    }
    fn get(from: &mut Reader<'_>) -> Result<Content, FrameError> {
        match u8::get(from)? {
            1 => Ok(Content::Zero),
            2 => Field::get(from).map(Content::Here),
            3 => Field::get(from).map(Content::Elsewhere),
            4 => Field::get(from).map(Content::Striped),
            other => Err(from.bad_tag("content", other)),
        }
    }
}

impl Field for Version {
    const MIN_BYTES: usize = 8;
    fn put(&self, out: &mut BytesMut) {
        self.to_bits().put(out);
    }
    fn get(from: &mut Reader<'_>) -> Result<Version, FrameError> {
        u64::get(from).map(Version::from_bits)
    }
}

impl Field for BlockIndex {
    const MIN_BYTES: usize = 2;
    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
    }
    fn get(from: &mut Reader<'_>) -> Result<BlockIndex, FrameError> {
        match u16::get(from)? {
            index if u32::from(index) < BLOCKS_PER_CHUNK => Ok(BlockIndex(index)),
            other => Err(from.bad_tag("block of a chunk", other)),
        }
    }
}

impl Field for BlockRange {
    const MIN_BYTES: usize = 4;
    fn put(&self, out: &mut BytesMut) {
        self.first().put(out);
        self.count().put(out);
    }
    fn get(from: &mut Reader<'_>) -> Result<BlockRange, FrameError> {
        let (first, count) = (BlockIndex::get(from)?, u16::get(from)?);
        BlockRange::new(first, count).ok_or(from.bad_tag("block count", count))
    }
}

impl Field for PeerHello {
    const MIN_BYTES: usize = 1;
    fn put(&self, out: &mut BytesMut) {
        match self {
            PeerHello::Osd { id, boot } => {
                1u8.put(out);
                id.put(out);
                boot.put(out);
            }
            PeerHello::Client(client) => {
                2u8.put(out);
                client.put(out);
            }
        }
    }
    fn get(from: &mut Reader<'_>) -> Result<PeerHello, FrameError> {
        match u8::get(from)? {
            1 => Ok(PeerHello::Osd { id: Field::get(from)?, boot: Field::get(from)? }),
            2 => Ok(PeerHello::Client(Field::get(from)?)),
            other => Err(from.bad_tag("peer", other)),
        }
    }
}

impl Field for Change {
    const MIN_BYTES: usize = 5;
    fn put(&self, out: &mut BytesMut) {
        match self {
            Change::Write { range, crcs } => {
                1u8.put(out);
                range.put(out);
                crcs.put(out);
            }
            Change::Zero { range } => {
                2u8.put(out);
                range.put(out);
            }
            Change::Merge { from, at } => {
                3u8.put(out);
                from.put(out);
                at.put(out);
            }
            Change::Coded(coded) => {
                4u8.put(out);
                coded.put(out);
            }
        }
    }
    fn get(from: &mut Reader<'_>) -> Result<Change, FrameError> {
        match u8::get(from)? {
            1 => Ok(Change::Write { range: Field::get(from)?, crcs: Field::get(from)? }),
            2 => Ok(Change::Zero { range: Field::get(from)? }),
            3 => Ok(Change::Merge { from: Field::get(from)?, at: Field::get(from)? }),
            4 => Ok(Change::Coded(Box::new(Field::get(from)?))),
            other => Err(from.bad_tag("change", other)),
        }
    }
}

impl Field for Outcome {
    const MIN_BYTES: usize = 1;
    fn put(&self, out: &mut BytesMut) {
        match self {
            Outcome::Ok => 1u8.put(out),
            Outcome::WrongEpoch { promised } => {
                2u8.put(out);
                promised.put(out);
            }
            Outcome::Mismatch { newest } => {
                3u8.put(out);
                newest.put(out);
            }
            Outcome::NoSpace => 4u8.put(out),
            Outcome::BadChecksum => 5u8.put(out),
            Outcome::NotYet => 6u8.put(out),
            Outcome::Missing => 7u8.put(out),
        }
    }
    fn get(from: &mut Reader<'_>) -> Result<Outcome, FrameError> {
        match u8::get(from)? {
            1 => Ok(Outcome::Ok),
            2 => Ok(Outcome::WrongEpoch { promised: Field::get(from)? }),
            3 => Ok(Outcome::Mismatch { newest: Field::get(from)? }),
            4 => Ok(Outcome::NoSpace),
            5 => Ok(Outcome::BadChecksum),
            6 => Ok(Outcome::NotYet),
            7 => Ok(Outcome::Missing),
            other => Err(from.bad_tag("outcome", other)),
        }
    }
}
