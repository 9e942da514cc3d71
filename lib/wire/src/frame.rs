//! The frame of one message: header and body, then the payload, each padded with zeroes to a multiple of 512 bytes.
//!
//! - W1: a frame is a multiple of 512 bytes long, so every payload is aligned in an aligned receive buffer.
//!   Connections between two sites use the unpadded frames of compact.rs instead.
//! - W2: one CRC covers header and body. The payload has a CRC per block in the body, or else one in the header.
//! - W3: the numbers of kinds, statuses and outcomes are never reused.
//!
//! The shells at both ends call this module. It never reads a payload whose CRCs are in the body: the core checks
//! those. body.rs encodes the bodies, decoder.rs reads a stream, and docs/internals/protocol.md gives the reasons.

use crate::body;
use crate::channel::Channel;
use crate::compact;
use crate::error::FrameError;
use crate::message::Message;
use ashlar_types::{BLOCK_BYTES, CHUNK_BYTES, ClusterId, Crc};
use bytes::{Buf, Bytes, BytesMut};

/// The versions of the data protocol. A frame carries the version that last changed its kind, so older receivers read
/// unchanged kinds, and refuse those that they would misread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
pub enum DataVersion {
    /// The first one.
    V1 = 1,
    /// `Stack`: a client names the layers of its volume before it asks for anything.
    V2 = 2,
    /// `OverRequest`, `OverReply`: linked clones, which read through to the layers of a parent.
    V3 = 3,
    /// `LayersRequest`, `LayersReply`: which layer has each block (differences between snapshots). `ReservedRequest`,
    /// `ReservedGrant`: space that is reserved.
    V4 = 4,
    /// `SignedHello`, `SignedStack`, `Renew`: capabilities.
    V5 = 5,
    /// `CodedPush`, `ShardRequest`, `ShardReply`, `DestageRequest`, `DestageGrant`: erasure-coded pools.
    V6 = 6,
    /// `Progress`: a busy disk is working. `Close`, and any frame on a [`Channel`]: shared
    /// connections. `BriefPromise`, `BriefPromiseReply`: floor digests. `Probe`, `ProbeReply`: tests of a path.
    /// `Relay`, `RelayReply`: barriers without the metadata service. `Forward`, `StagedWrite`, `StagedPrepare`,
    /// `WriteReceipt`, and compact frames: writes between two sites.
    V7 = 7,
    /// `SliceKey`: local pools.
    V8 = 8,
}

impl DataVersion {
    pub const NEWEST: DataVersion = DataVersion::V8;
}

/// Every part of a frame is padded to a multiple of this many bytes.
pub const FRAME_ALIGN: usize = 512;
pub const HEADER_BYTES: usize = 64;
/// The longest body of most kinds; header and body together take at most 4 MiB.
pub const MAX_BODY_BYTES: usize = (4 << 20) - HEADER_BYTES;
/// The longest body of the kinds that carry all fences of a PG.
const MAX_FENCES_BODY_BYTES: usize = (64 << 20) - HEADER_BYTES;
/// The longest payload: a whole chunk.
pub const MAX_PAYLOAD_BYTES: usize = CHUNK_BYTES as usize;
/// The longest frame with a payload.
pub const MAX_FRAME_BYTES: usize = HEADER_BYTES + MAX_BODY_BYTES + MAX_PAYLOAD_BYTES + MAX_BASE_BYTES;
/// A write of nearly a whole chunk to a clone may also carry the parent's data for its first and last block.
const MAX_BASE_BYTES: usize = 2 * BLOCK_BYTES as usize;

const MAGIC: [u8; 4] = *b"ASHD";
const CHANNEL_AT: usize = 36;
const RESERVED_AT: usize = 44;
const CRC_AT: usize = HEADER_BYTES - 4;
static ZEROES: [u8; FRAME_ALIGN] = [0; FRAME_ALIGN];

const _: () = assert!(HEADER_BYTES < FRAME_ALIGN && FRAME_ALIGN.is_power_of_two());
const _: () = assert!(MAX_FRAME_BYTES.is_multiple_of(FRAME_ALIGN));

/// The number of a message's kind in the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
pub enum Kind {
    Hello = 1,
    HelloReply = 2,
    IoRequest = 3,
    IoReply = 4,
    Prepare = 5,
    Prepared = 6,
    Commit = 7,
    LeaseRequest = 8,
    LeaseGrant = 9,
    CreditRequest = 10,
    CreditGrant = 11,
    Promise = 12,
    PromiseReply = 13,
    Decide = 14,
    Decided = 15,
    RaiseFloor = 16,
    FloorRaised = 17,
    JoinStart = 18,
    JoinChunks = 19,
    Push = 20,
    Pushed = 21,
    FetchRequest = 22,
    FetchReply = 23,
    DigestRequest = 24,
    DigestReply = 25,
    Stack = 26,
    OverRequest = 27,
    OverReply = 28,
    LayersRequest = 29,
    LayersReply = 30,
    ReservedRequest = 31,
    ReservedGrant = 32,
    SignedHello = 33,
    SignedStack = 34,
    Renew = 35,
    CodedPush = 36,
    ShardRequest = 37,
    ShardReply = 38,
    DestageRequest = 39,
    DestageGrant = 40,
    Progress = 41,
    Close = 42,
    BriefPromise = 43,
    BriefPromiseReply = 44,
    Probe = 45,
    ProbeReply = 46,
    Relay = 47,
    RelayReply = 48,
    Forward = 49,
    StagedWrite = 50,
    StagedPrepare = 51,
    WriteReceipt = 52,
    SliceKey = 53,
}

impl Kind {
    pub const ALL: [Kind; 53] = [
        Kind::Hello,
        Kind::HelloReply,
        Kind::IoRequest,
        Kind::IoReply,
        Kind::Prepare,
        Kind::Prepared,
        Kind::Commit,
        Kind::LeaseRequest,
        Kind::LeaseGrant,
        Kind::CreditRequest,
        Kind::CreditGrant,
        Kind::Promise,
        Kind::PromiseReply,
        Kind::Decide,
        Kind::Decided,
        Kind::RaiseFloor,
        Kind::FloorRaised,
        Kind::JoinStart,
        Kind::JoinChunks,
        Kind::Push,
        Kind::Pushed,
        Kind::FetchRequest,
        Kind::FetchReply,
        Kind::DigestRequest,
        Kind::DigestReply,
        Kind::Stack,
        Kind::OverRequest,
        Kind::OverReply,
        Kind::LayersRequest,
        Kind::LayersReply,
        Kind::ReservedRequest,
        Kind::ReservedGrant,
        Kind::SignedHello,
        Kind::SignedStack,
        Kind::Renew,
        Kind::CodedPush,
        Kind::ShardRequest,
        Kind::ShardReply,
        Kind::DestageRequest,
        Kind::DestageGrant,
        Kind::Progress,
        Kind::Close,
        Kind::BriefPromise,
        Kind::BriefPromiseReply,
        Kind::Probe,
        Kind::ProbeReply,
        Kind::Relay,
        Kind::RelayReply,
        Kind::Forward,
        Kind::StagedWrite,
        Kind::StagedPrepare,
        Kind::WriteReceipt,
        Kind::SliceKey,
    ];

    #[inline]
    pub(crate) fn from_number(number: u16) -> Result<Kind, FrameError> {
        let index = usize::from(number).checked_sub(1);
        let kind = index.and_then(|i| Kind::ALL.get(i)).copied().ok_or(FrameError::Kind { found: number })?;
        assert!(kind as u16 == number, "Kind::ALL is in the order of the numbers");
        Ok(kind)
    }

    pub fn of(message: &Message) -> Kind {
        match message {
            Message::Hello(_) => Kind::Hello,
            Message::HelloReply(_) => Kind::HelloReply,
            Message::SignedHello(_) => Kind::SignedHello,
            Message::SignedStack(_) => Kind::SignedStack,
            Message::Renew(_) => Kind::Renew,
            Message::Close => Kind::Close,
            Message::Probe(_) => Kind::Probe,
            Message::ProbeReply(_) => Kind::ProbeReply,
            Message::IoRequest(_) => Kind::IoRequest,
            Message::IoReply(_) => Kind::IoReply,
            Message::Prepare(_) => Kind::Prepare,
            Message::Prepared(_) => Kind::Prepared,
            Message::Commit(_) => Kind::Commit,
            Message::LeaseRequest(_) => Kind::LeaseRequest,
            Message::LeaseGrant(_) => Kind::LeaseGrant,
            Message::CreditRequest(_) => Kind::CreditRequest,
            Message::CreditGrant(_) => Kind::CreditGrant,
            Message::Promise(_) => Kind::Promise,
            Message::PromiseReply(_) => Kind::PromiseReply,
            Message::BriefPromise(_) => Kind::BriefPromise,
            Message::BriefPromiseReply(_) => Kind::BriefPromiseReply,
            Message::Decide(_) => Kind::Decide,
            Message::Decided(_) => Kind::Decided,
            Message::RaiseFloor(_) => Kind::RaiseFloor,
            Message::FloorRaised(_) => Kind::FloorRaised,
            Message::JoinStart(_) => Kind::JoinStart,
            Message::JoinChunks(_) => Kind::JoinChunks,
            Message::Push(_) => Kind::Push,
            Message::Pushed(_) => Kind::Pushed,
            Message::FetchRequest(_) => Kind::FetchRequest,
            Message::FetchReply(_) => Kind::FetchReply,
            Message::DigestRequest(_) => Kind::DigestRequest,
            Message::DigestReply(_) => Kind::DigestReply,
            Message::Stack(_) => Kind::Stack,
            Message::OverRequest(_) => Kind::OverRequest,
            Message::OverReply(_) => Kind::OverReply,
            Message::LayersRequest(_) => Kind::LayersRequest,
            Message::LayersReply(_) => Kind::LayersReply,
            Message::ReservedRequest(_) => Kind::ReservedRequest,
            Message::ReservedGrant(_) => Kind::ReservedGrant,
            Message::CodedPush(_) => Kind::CodedPush,
            Message::ShardRequest(_) => Kind::ShardRequest,
            Message::ShardReply(_) => Kind::ShardReply,
            Message::DestageRequest(_) => Kind::DestageRequest,
            Message::DestageGrant(_) => Kind::DestageGrant,
            Message::Progress(_) => Kind::Progress,
            Message::Relay(_) => Kind::Relay,
            Message::RelayReply(_) => Kind::RelayReply,
            Message::Forward(_) => Kind::Forward,
            Message::StagedWrite(_) => Kind::StagedWrite,
            Message::StagedPrepare(_) => Kind::StagedPrepare,
            Message::WriteReceipt(_) => Kind::WriteReceipt,
            Message::SliceKey(_) => Kind::SliceKey,
        }
    }

    #[inline]
    pub fn version(self) -> DataVersion {
        match self {
            Kind::Stack => DataVersion::V2,
            Kind::OverRequest | Kind::OverReply => DataVersion::V3,
            Kind::LayersRequest | Kind::LayersReply | Kind::ReservedRequest | Kind::ReservedGrant => DataVersion::V4,
            Kind::SignedHello | Kind::SignedStack | Kind::Renew => DataVersion::V5,
            Kind::CodedPush | Kind::ShardRequest | Kind::ShardReply | Kind::DestageRequest | Kind::DestageGrant => {
                DataVersion::V6
            }
            Kind::Progress | Kind::Close | Kind::BriefPromise | Kind::BriefPromiseReply => DataVersion::V7,
            Kind::Probe | Kind::ProbeReply | Kind::Relay | Kind::RelayReply | Kind::Forward => DataVersion::V7,
            Kind::StagedWrite | Kind::StagedPrepare | Kind::WriteReceipt => DataVersion::V7,
            Kind::SliceKey => DataVersion::V8,
            _ => DataVersion::V1,
        }
    }

    /// The version that a frame of this kind names.
    #[inline]
    fn version_on(self, channel: Channel) -> u16 {
        let version = self.version() as u16;
        if channel == Channel::NONE { version } else { version.max(DataVersion::V7 as u16) }
    }

    #[inline]
    fn body_bytes_max(self) -> usize {
        match self {
            Kind::PromiseReply | Kind::BriefPromiseReply | Kind::Decide | Kind::JoinStart => MAX_FENCES_BODY_BYTES,
            _ => MAX_BODY_BYTES,
        }
    }

    /// The longest payload of this kind.
    #[inline]
    pub(crate) fn payload_bytes_max(self) -> usize {
        match self {
            Kind::IoRequest | Kind::IoReply | Kind::OverReply | Kind::Prepare | Kind::Push => MAX_PAYLOAD_BYTES,
            Kind::CodedPush | Kind::ShardReply | Kind::StagedWrite => MAX_PAYLOAD_BYTES,
            Kind::OverRequest => MAX_PAYLOAD_BYTES + MAX_BASE_BYTES,
            Kind::FetchReply => BLOCK_BYTES as usize,
            _ => 0,
        }
    }

    #[inline]
    pub(crate) fn assert_fits(self, body_bytes: usize, payload_bytes: usize) {
        assert!(body_bytes <= self.body_bytes_max(), "a core made {self:?} of {body_bytes} bytes");
        assert!(
            payload_bytes <= self.payload_bytes_max(),
            "a core made {self:?} with {payload_bytes} bytes of payload"
        );
    }

    /// Whether the header holds the payload's CRC, because the body doesn't (W2).
    pub(crate) fn has_payload_crc(self) -> bool {
        self == Kind::FetchReply
    }

    /// Whether this is a hello or its reply. These are decoded from any cluster, so that the receiver can report a
    /// mismatch.
    #[inline]
    pub fn is_greeting(self) -> bool {
        matches!(self, Kind::Hello | Kind::SignedHello | Kind::HelloReply)
    }
}

/// A header whose fields are within their limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub kind: Kind,
    pub cluster: ClusterId,
    pub channel: Channel,
    body_bytes: usize,
    payload_bytes: usize,
    payload_crc: Crc,
    crc: Crc,
}

/// Cuts a fixed-size field out of a header.
#[inline]
fn field<const N: usize>(header: &[u8; HEADER_BYTES], at: usize) -> [u8; N] {
    *header[at..].first_chunk::<N>().expect("offsets are constants within the header")
}

impl Header {
    #[inline]
    pub(crate) fn read(bytes: &[u8; HEADER_BYTES]) -> Result<Header, FrameError> {
        let magic = field::<4>(bytes, 0);
        if magic != MAGIC {
            return Err(FrameError::Magic { found: magic });
        }
        let version = u16::from_le_bytes(field(bytes, 4));
        if version == 0 || version > DataVersion::NEWEST as u16 {
            return Err(FrameError::Version { found: version, known: DataVersion::NEWEST as u16 });
        }
        let kind = Kind::from_number(u16::from_le_bytes(field(bytes, 6)))?;
        let channel = Channel(u64::from_le_bytes(field(bytes, CHANNEL_AT)));
        if version != kind.version_on(channel) {
            return Err(match version == kind.version() as u16 {
                true => FrameError::Reserved { kind },
                false => FrameError::Version { found: version, known: kind.version_on(channel) },
            });
        }
        let length = |at, what, most: usize| {
            let found = u32::from_le_bytes(field(bytes, at)) as usize;
            match found <= most {
                true => Ok(found),
                false => Err(FrameError::TooLong { kind, what, found: found as u64, most: most as u64 }),
            }
        };
        let header = Header {
            kind,
            cluster: ClusterId(u128::from_le_bytes(field(bytes, 8))),
            channel,
            body_bytes: length(24, "body", kind.body_bytes_max())?,
            payload_bytes: length(28, "payload", kind.payload_bytes_max())?,
            payload_crc: Crc(u32::from_le_bytes(field(bytes, 32))),
            crc: Crc(u32::from_le_bytes(field(bytes, CRC_AT))),
        };
        if bytes[RESERVED_AT..CRC_AT] != ZEROES[RESERVED_AT..CRC_AT]
            || (!kind.has_payload_crc() && header.payload_crc != Crc(0))
        {
            return Err(FrameError::Reserved { kind });
        }
        Ok(header)
    }

    /// Header, body and padding.
    #[inline]
    pub(crate) fn head_bytes(&self) -> usize {
        (HEADER_BYTES + self.body_bytes).next_multiple_of(FRAME_ALIGN)
    }

    #[inline]
    pub(crate) fn frame_bytes(&self) -> usize {
        self.head_bytes() + self.payload_bytes.next_multiple_of(FRAME_ALIGN)
    }

    /// Takes a whole frame off the front of `buffer`. The message's payload is a slice of it.
    #[inline]
    pub(crate) fn take_message(&self, buffer: &mut BytesMut) -> Result<Message, FrameError> {
        let head_bytes = self.head_bytes();
        if self.payload_bytes == 0 {
            // Most frames have none, and need not touch the buffer's reference count.
            let message = self.read_message(&buffer[..head_bytes], Bytes::new());
            buffer.advance(head_bytes);
            return message;
        }
        let frame = buffer.split_to(self.frame_bytes()).freeze();
        self.read_message(&frame, frame.slice(head_bytes..head_bytes + self.payload_bytes))
    }

    fn read_message(&self, frame: &[u8], payload: Bytes) -> Result<Message, FrameError> {
        let kind = self.kind;
        let (head, rest) = frame.split_at(self.head_bytes());
        let (covered, padding) = head.split_at(HEADER_BYTES + self.body_bytes);
        let (header, body) = covered.split_at(HEADER_BYTES);
        check_crc(kind, "header and body", self.crc, Crc::of(&header[..CRC_AT]).append(body))?;
        let is_zero = |bytes: &[u8]| bytes.is_empty() || *bytes == ZEROES[..bytes.len()];
        if !is_zero(padding) || !is_zero(&rest[self.payload_bytes..]) {
            return Err(FrameError::Reserved { kind });
        }
        if kind.has_payload_crc() {
            check_crc(kind, "payload", self.payload_crc, Crc::of(&payload))?;
        }
        body::get(kind, body, payload)
    }
}

pub(crate) fn check_crc(kind: Kind, what: &'static str, expected: Crc, found: Crc) -> Result<(), FrameError> {
    match expected == found {
        true => Ok(()),
        false => Err(FrameError::Checksum { kind, what, expected, found }),
    }
}

/// One frame ready to be sent: `head`, `payload`, then [`EncodedFrame::tail`], as three parts of one vectored write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedFrame {
    pub head: Bytes,
    /// The message's own payload, not a copy.
    pub payload: Bytes,
}

impl EncodedFrame {
    /// The padding after the payload.
    pub fn tail(&self) -> &'static [u8] {
        tail_of(&self.payload)
    }

    /// The length of the whole frame.
    pub fn frame_bytes(&self) -> usize {
        self.head.len() + self.payload.len() + self.tail().len()
    }
}

fn tail_of(payload: &Bytes) -> &'static [u8] {
    &ZEROES[..payload.len().next_multiple_of(FRAME_ALIGN) - payload.len()]
}

/// Turns a message into a frame.
///
/// # Panics
/// When the message breaks a limit of this file: cores keep far below them.
pub fn encode(message: &Message, cluster: ClusterId) -> EncodedFrame {
    let mut head = BytesMut::with_capacity(FRAME_ALIGN);
    let payload = put_head(message, cluster, Channel::NONE, &mut head).clone();
    EncodedFrame { head: head.freeze(), payload }
}

/// Appends header, body and padding; gives back the payload that follows them.
fn put_head<'m>(message: &'m Message, cluster: ClusterId, channel: Channel, out: &mut BytesMut) -> &'m Bytes {
    let kind = Kind::of(message);
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    let payload = body::put(message, out);
    let body_bytes = out.len() - start - HEADER_BYTES;
    kind.assert_fits(body_bytes, payload.len());
    let payload_crc = if kind.has_payload_crc() { Crc::of(payload) } else { Crc(0) };

    let (header, body) = out[start..].split_at_mut(HEADER_BYTES);
    let length = |bytes: usize| u32::try_from(bytes).expect("checked above").to_le_bytes();
    header[..4].copy_from_slice(&MAGIC);
    header[4..6].copy_from_slice(&kind.version_on(channel).to_le_bytes());
    header[6..8].copy_from_slice(&(kind as u16).to_le_bytes());
    header[8..24].copy_from_slice(&cluster.0.to_le_bytes());
    header[24..28].copy_from_slice(&length(body_bytes));
    header[28..32].copy_from_slice(&length(payload.len()));
    header[32..36].copy_from_slice(&payload_crc.0.to_le_bytes());
    header[CHANNEL_AT..RESERVED_AT].copy_from_slice(&channel.0.to_le_bytes());
    let crc = Crc::of(&header[..CRC_AT]).append(body);
    header[CRC_AT..].copy_from_slice(&crc.0.to_le_bytes());

    out.resize(start + (HEADER_BYTES + body_bytes).next_multiple_of(FRAME_ALIGN), 0);
    payload
}

/// Collects one connection's frames into a few pieces for a vectored write. Heads and small payloads are appended to
/// one buffer, and larger payloads are passed by handle.
#[derive(Debug)]
pub struct Encoder {
    cluster: ClusterId,
    is_compact: bool,
    heads: BytesMut,
    pieces: Vec<Bytes>,
    bytes: usize,
}

impl Encoder {
    /// Payloads up to this size are copied after their head, because another piece in a vectored write costs as much.
    const COPIED_PAYLOAD_BYTES: usize = 512;
    const BUFFER_BYTES: usize = 16 << 10;

    pub fn new(cluster: ClusterId) -> Encoder {
        Encoder { cluster, is_compact: false, heads: BytesMut::new(), pieces: Vec::new(), bytes: 0 }
    }

    /// Encodes all further messages but greetings as compact frames.
    pub fn use_compact_frames(&mut self) {
        self.is_compact = true;
    }

    /// Appends a message; see [`encode`].
    #[inline]
    pub fn push(&mut self, message: &Message) {
        self.push_on(Channel::NONE, message);
    }

    /// Appends a message of one session of a shared connection.
    pub fn push_on(&mut self, channel: Channel, message: &Message) {
        if self.heads.capacity() - self.heads.len() < FRAME_ALIGN {
            self.cut();
            self.heads.reserve(Self::BUFFER_BYTES);
        }
        let before = self.heads.len();
        let (payload, tail) = if self.is_compact
            && !Kind::of(message).is_greeting()
            && let Some(payload) = compact::put_head(message, self.cluster, channel, &mut self.heads)
        {
            (payload, &ZEROES[..0])
        } else {
            let payload = put_head(message, self.cluster, channel, &mut self.heads);
            (payload, tail_of(payload))
        };
        self.bytes += self.heads.len() - before + payload.len() + tail.len();
        if payload.len() > Self::COPIED_PAYLOAD_BYTES {
            self.cut();
            self.pieces.push(payload.clone());
        } else if !payload.is_empty() {
            self.heads.extend_from_slice(payload);
        }
        if !tail.is_empty() {
            self.heads.extend_from_slice(tail);
        }
    }

    fn cut(&mut self) {
        if !self.heads.is_empty() {
            self.pieces.push(self.heads.split().freeze());
        }
    }

    /// Bytes collected.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Moves what was collected to the end of `pieces`, in order.
    pub fn take(&mut self, pieces: &mut impl Extend<Bytes>) {
        self.cut();
        pieces.extend(self.pieces.drain(..));
        self.bytes = 0;
    }
}
