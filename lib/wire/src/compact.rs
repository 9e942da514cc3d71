//! Compact frames have a short header and no padding. They are for the link between two sites, where bandwidth costs
//! more than the copy that aligns a payload (docs/internals/protocol.md#compact-frames).

use crate::body;
use crate::channel::Channel;
use crate::error::FrameError;
use crate::frame::{FRAME_ALIGN, Kind, MAX_BODY_BYTES, MAX_FRAME_BYTES, check_crc};
use crate::message::Message;
use ashlar_types::{ClusterId, Crc, aligned_payload};
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The first byte. It names version 7, and no single flipped bit turns a padded frame's magic into it.
const MARK: u8 = 0xc7;
/// Set in the first byte if the header has a channel.
const HAS_CHANNEL: u8 = 0x10;
const LENGTH_BYTES: usize = 3;
const CRC_BYTES: usize = 4;

const _: () = assert!(MAX_FRAME_BYTES < 1 << (8 * LENGTH_BYTES) && Kind::ALL.len() <= u8::MAX as usize);

#[inline]
pub(crate) fn begins(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| first & !HAS_CHANNEL == MARK)
}

/// The length of the fields that precede the parity byte and the CRC.
fn fields_bytes(kind: Kind, has_channel: bool) -> usize {
    let lengths = 1 + usize::from(kind.payload_bytes_max() > 0);
    2 + lengths * LENGTH_BYTES
        + usize::from(kind.has_payload_crc()) * CRC_BYTES
        + usize::from(has_channel) * size_of::<Channel>()
}

/// The CRC can be checked only when the body has arrived, and a damaged length could delay that for a long time.
fn parity(fields: &[u8]) -> u8 {
    fields.iter().fold(0, |parity, byte| parity ^ byte)
}

/// The cluster id is not sent, but a frame for another cluster still fails the check.
fn checksum(cluster: ClusterId, fields: &[u8], body: &[u8]) -> Crc {
    Crc::of(&cluster.0.to_le_bytes()).append(fields).append(body)
}

/// Appends header and body, and returns the payload that follows them. Appends nothing if the body needs a padded frame.
#[inline(never)]
pub(crate) fn put_head<'m>(
    message: &'m Message,
    cluster: ClusterId,
    channel: Channel,
    out: &mut BytesMut,
) -> Option<&'m Bytes> {
    let (kind, has_channel, start) = (Kind::of(message), channel != Channel::NONE, out.len());
    let fields_bytes = fields_bytes(kind, has_channel);
    out.put_bytes(0, fields_bytes + 1 + CRC_BYTES);
    let payload = body::put(message, out);
    if out.len() - start > fields_bytes + 1 + CRC_BYTES + MAX_BODY_BYTES {
        out.truncate(start);
        return None;
    }
    let (fields, rest) = out[start..].split_at_mut(fields_bytes);
    let (mut checks, body) = rest.split_at_mut(1 + CRC_BYTES);
    kind.assert_fits(body.len(), payload.len());

    let mut to = &mut *fields;
    to.put_u8(if has_channel { MARK | HAS_CHANNEL } else { MARK });
    to.put_u8(kind as u8);
    to.put_uint_le(body.len() as u64, LENGTH_BYTES);
    if kind.payload_bytes_max() > 0 {
        to.put_uint_le(payload.len() as u64, LENGTH_BYTES);
    }
    if kind.has_payload_crc() {
        to.put_u32_le(Crc::of(payload).0);
    }
    if has_channel {
        to.put_u64_le(channel.0);
    }
    checks.put_u8(parity(fields));
    checks.put_u32_le(checksum(cluster, fields, body).0);
    Some(payload)
}

/// A header whose fields are within their limits.
pub(crate) struct Header {
    pub kind: Kind,
    pub channel: Channel,
    fields_bytes: usize,
    body_bytes: usize,
    payload_bytes: usize,
    payload_crc: Option<Crc>,
    crc: Crc,
}

impl Header {
    /// Returns `None` until the whole header has arrived.
    pub(crate) fn read(bytes: &[u8]) -> Result<Option<Header>, FrameError> {
        let [mark, number, ..] = *bytes else { return Ok(None) };
        let (kind, has_channel) = (Kind::from_number(number.into())?, mark & HAS_CHANNEL != 0);
        if kind.is_greeting() {
            return Err(FrameError::Contradiction { kind, what: "a greeting in a compact frame" });
        }
        let fields_bytes = fields_bytes(kind, has_channel);
        let Some(mut from) = bytes.get(2..fields_bytes + 1 + CRC_BYTES) else { return Ok(None) };
        let mut length = |what, most: usize| match from.get_uint_le(LENGTH_BYTES) {
            found if found <= most as u64 => Ok(found as usize),
            found => Err(FrameError::TooLong { kind, what, found, most: most as u64 }),
        };
        let body_bytes = length("body", MAX_BODY_BYTES)?;
        let payload_bytes = match kind.payload_bytes_max() {
            0 => 0,
            most => length("payload", most)?,
        };
        let payload_crc = kind.has_payload_crc().then(|| Crc(from.get_u32_le()));
        let channel = if has_channel { Channel(from.get_u64_le()) } else { Channel::NONE };
        if has_channel && channel == Channel::NONE {
            return Err(FrameError::Tag { kind, what: "channel", value: 0 });
        }
        check_crc(kind, "header", Crc(from.get_u8().into()), Crc(parity(&bytes[..fields_bytes]).into()))?;
        let crc = Crc(from.get_u32_le());
        Ok(Some(Header { kind, channel, fields_bytes, body_bytes, payload_bytes, payload_crc, crc }))
    }

    pub(crate) fn frame_bytes(&self) -> usize {
        self.fields_bytes + 1 + CRC_BYTES + self.body_bytes + self.payload_bytes
    }

    /// Takes a whole frame off the front of `buffer`.
    pub(crate) fn take_message(&self, cluster: ClusterId, buffer: &mut BytesMut) -> Result<Message, FrameError> {
        let head = buffer.split_to(self.frame_bytes() - self.payload_bytes);
        let (fields, body) = (&head[..self.fields_bytes], &head[head.len() - self.body_bytes..]);
        check_crc(self.kind, "header and body", self.crc, checksum(cluster, fields, body))?;
        let payload = match self.payload_bytes {
            0 => Bytes::new(),
            bytes => take_aligned(buffer, bytes).freeze(),
        };
        if let Some(expected) = self.payload_crc {
            check_crc(self.kind, "payload", expected, Crc::of(&payload))?;
        }
        body::get(self.kind, body, payload)
    }
}

/// Takes bytes off the front of `buffer`, and copies them unless they are aligned for direct I/O.
pub(crate) fn take_aligned(buffer: &mut BytesMut, bytes: usize) -> BytesMut {
    let taken = buffer.split_to(bytes);
    if (taken.as_ptr() as usize).is_multiple_of(FRAME_ALIGN) {
        return taken;
    }
    let mut copy = aligned_payload(bytes);
    copy.extend_from_slice(&taken);
    copy
}
