//! What options are answered with ("Option reply types").

use super::handshake::Offer;
use super::option::Wanted;
use super::reply::{Headers, ReplyStyle, clip};
use super::spec::*;
use bytes::{BufMut, BytesMut};

/// `NBD_FLAG_CAN_MULTI_CONN`: a flush covers what completed on any connection, and completed writes are seen by all;
/// `BlockDevice` promises both. `is_final`: the transmission phase follows.
pub(super) fn transmission_flags(offer: &Offer, style: &ReplyStyle, is_final: bool) -> u16 {
    let read_only = offer.device.read_only;
    let flags = [
        (true, NBD_FLAG_HAS_FLAGS | NBD_FLAG_SEND_FLUSH | NBD_FLAG_SEND_FUA),
        (true, NBD_FLAG_CAN_MULTI_CONN | NBD_FLAG_SEND_CACHE),
        (read_only, NBD_FLAG_READ_ONLY),
        (!read_only, NBD_FLAG_SEND_TRIM | NBD_FLAG_SEND_WRITE_ZEROES | NBD_FLAG_SEND_FAST_ZERO),
        (!read_only && offer.is_resizable, NBD_FLAG_SEND_RESIZE),
        // "MUST leave this flag clear if neither structured replies nor extended headers have been negotiated".
        (style.headers != Headers::Simple, NBD_FLAG_SEND_DF),
        // "SHOULD NOT advertise this bit [..] if the client does not negotiate metacontexts". Who only asks may still do so;
        // qemu-nbd tells it too.
        (style.headers == Headers::Extended && !(is_final && style.contexts.is_empty()), NBD_FLAG_BLOCK_STATUS_PAYLOAD),
    ];
    flags.into_iter().filter(|(holds, _)| *holds).fold(0, |all, (_, flags)| all | flags)
}

/// The `NBD_REP_INFO` replies of `NBD_OPT_INFO` and `NBD_OPT_GO`.
pub(super) fn describe(option: u32, wanted: Wanted, offer: &Offer, flags: u16, out: &mut BytesMut) {
    let (name, info) = (&offer.name, &offer.device);
    let mut tell = |kind: u16, parts: [&[u8]; 3]| {
        answer(option, NBD_REP_INFO, &[&kind.to_be_bytes(), parts[0], parts[1], parts[2]], out);
    };
    tell(NBD_INFO_EXPORT, [&offer.announced_size().to_be_bytes(), &flags.to_be_bytes(), &[]]);
    if wanted.name {
        tell(NBD_INFO_NAME, [clip(name, STRING_BYTES_MAX).as_bytes(), &[], &[]]);
    }
    if wanted.description && !info.description.is_empty() {
        tell(NBD_INFO_DESCRIPTION, [clip(&info.description, STRING_BYTES_MAX).as_bytes(), &[], &[]]);
    }
    // Constraints other than the default are sent unasked.
    if wanted.block_size || offer.block_size_min() != BLOCK_SIZE_MIN {
        let (min, preferred, max) = (offer.block_size_min(), BLOCK_SIZE_PREFERRED, PAYLOAD_BYTES_MAX);
        tell(NBD_INFO_BLOCK_SIZE, [&min.to_be_bytes(), &preferred.to_be_bytes(), &max.to_be_bytes()]);
    }
}

/// "All error replies MAY have some data set, in which case that data is an error message string".
pub(super) fn refuse(option: u32, reply_type: u32, message: &str, out: &mut BytesMut) {
    answer(option, reply_type, &[clip(message, STRING_BYTES_MAX).as_bytes()], out);
}

/// An option reply, its data in parts.
pub(super) fn answer(option: u32, reply_type: u32, parts: &[&[u8]], out: &mut BytesMut) {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    out.put_u64(NBD_OPT_REPLY_MAGIC);
    out.put_u32(option);
    out.put_u32(reply_type);
    out.put_u32(u32::try_from(len).expect("two strings of at most 4096 bytes and a few numbers"));
    for part in parts {
        out.extend_from_slice(part);
    }
}
