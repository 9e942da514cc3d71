//! Encodes the replies of the transmission phase. A `ReplyStyle` is the format that the handshake negotiated. The
//! writer has its own copy, so that it shares no protocol state with the reader.

use super::context::{Context, allocation_flags};
use super::request::{Command, Failure, Request, past_the_end};
use super::spec::*;
use ashlar_types::{BlockError, Extent, LayerExtent};
use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

/// Longest error text sent; the specification would allow 4096.
const MESSAGE_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Headers {
    #[default]
    Simple,
    /// `NBD_OPT_STRUCTURED_REPLY`
    Structured,
    /// `NBD_OPT_EXTENDED_HEADERS`
    Extended,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyStyle {
    pub headers: Headers,
    /// The negotiated metadata contexts, in the order of their ids.
    pub contexts: Vec<Context>,
}

impl ReplyStyle {
    /// Encodes a success without data: the reply to anything except a non-empty read or a block status.
    pub fn done(&self, request: &Request, out: &mut BytesMut) {
        match (self.headers, request.command) {
            // "MUST NOT use a simple reply for `NBD_CMD_READ`", nor for any command with extended headers.
            (Headers::Extended, _) | (Headers::Structured, Command::Read { .. }) => {
                self.chunk(NBD_REPLY_TYPE_NONE, true, request, 0, out);
            }
            _ => simple(0, request.cookie, out),
        }
    }

    /// Whether the reply to this read may have several chunks, and therefore holes.
    pub fn may_fragment(&self, request: &Request) -> bool {
        self.headers != Headers::Simple && request.command == Command::Read { whole: false }
    }

    /// Encodes the header for `len` bytes at `offset` of a successful read. Chunks are sent in order, so the one that
    /// reaches the request's end is final.
    pub fn data_header(&self, request: &Request, offset: u64, len: u32, out: &mut BytesMut) {
        if self.headers == Headers::Simple {
            return simple(0, request.cookie, out);
        }
        self.chunk(NBD_REPLY_TYPE_OFFSET_DATA, request.ends_with(offset, len), request, 8 + len, out);
        out.put_u64(offset);
    }

    /// Encodes a hole chunk, which replaces `len` zeroes at `offset`.
    pub fn hole(&self, request: &Request, offset: u64, len: u32, out: &mut BytesMut) {
        self.chunk(NBD_REPLY_TYPE_OFFSET_HOLE, request.ends_with(offset, len), request, 12, out);
        out.put_u64(offset);
        out.put_u32(len);
    }

    /// Encodes the block status for `base:allocation` alone. `extents` start at the request's offset, and are truncated
    /// at its end.
    pub fn block_status(&self, request: &Request, extents: &[Extent], out: &mut BytesMut) {
        let flags = |_, extent: &Extent| (extent.len, allocation_flags(extent.allocated, extent.zero));
        self.statuses(request, extents, flags, out);
    }

    /// Like [`ReplyStyle::block_status`], for any contexts.
    pub fn layers_status(&self, request: &Request, extents: &[LayerExtent], out: &mut BytesMut) {
        self.statuses(request, extents, |context, extent| (extent.len, context.flags(extent)), out);
    }

    /// "exactly one status chunk per negotiated metadata context ID", or for each of the request's filter.
    fn statuses<E>(
        &self,
        request: &Request,
        extents: &[E],
        describe: impl Fn(Context, &E) -> (u64, u32),
        out: &mut BytesMut,
    ) {
        let Command::BlockStatus { one, contexts, .. } = request.command else {
            unreachable!("the answer to a block status")
        };
        for (number, (id, context)) in (1..).zip(contexts.of(&self.contexts)) {
            let extents = extents.iter().map(|extent| describe(context, extent));
            let descriptors = descriptors(extents, request.len, if one { 1 } else { DESCRIPTORS_MAX });
            let count = u32::try_from(descriptors.len()).expect("at most DESCRIPTORS_MAX of them");
            let is_last = number == contexts.count();
            if self.headers == Headers::Extended {
                self.chunk(NBD_REPLY_TYPE_BLOCK_STATUS_EXT, is_last, request, 8 + 16 * count, out);
                out.put_u32(id);
                out.put_u32(count);
                for (len, flags) in descriptors {
                    out.put_u64(len);
                    out.put_u64(flags.into());
                }
            } else {
                self.chunk(NBD_REPLY_TYPE_BLOCK_STATUS, is_last, request, 4 + 8 * count, out);
                out.put_u32(id);
                for (len, flags) in descriptors {
                    out.put_u32(u32::try_from(len).expect("no longer than its compact request"));
                    out.put_u32(flags);
                }
            }
        }
    }

    /// "The server SHOULD prefer sending errors via a structured reply, as the error can then be accompanied by a
    /// string".
    pub fn failure(&self, request: &Request, failure: &Failure, out: &mut BytesMut) {
        if self.headers == Headers::Simple {
            return simple(failure.error, request.cookie, out);
        }
        let message = clip(&failure.message, MESSAGE_BYTES_MAX);
        self.chunk(NBD_REPLY_TYPE_ERROR, true, request, 6 + message.len() as u32, out);
        out.put_u32(failure.error);
        out.put_u16(message.len() as u16);
        out.extend_from_slice(message.as_bytes());
    }

    /// Encodes the header of a "Structured reply chunk message" or an "Extended reply chunk message".
    fn chunk(&self, kind: u16, is_last: bool, request: &Request, len: u32, out: &mut BytesMut) {
        assert!(self.headers != Headers::Simple, "a request that needs chunks is refused with simple replies");
        let is_extended = self.headers == Headers::Extended;
        out.put_u32(if is_extended { NBD_EXTENDED_REPLY_MAGIC } else { NBD_STRUCTURED_REPLY_MAGIC });
        out.put_u16(if is_last { NBD_REPLY_FLAG_DONE } else { 0 });
        out.put_u16(kind);
        out.put_u64(request.cookie);
        if is_extended {
            out.put_u64(request.offset);
            out.put_u64(len.into());
        } else {
            out.put_u32(len);
        }
    }
}

/// Returns lengths and flags that cover at most `left` bytes. Adjacent extents with equal flags are merged.
fn descriptors(extents: impl Iterator<Item = (u64, u32)>, mut left: u64, count_max: usize) -> Vec<(u64, u32)> {
    let mut descriptors: Vec<(u64, u32)> = Vec::new();
    for (len, flags) in extents {
        let len = len.min(left);
        left -= len;
        let is_full = descriptors.len() == count_max;
        match descriptors.last_mut() {
            _ if len == 0 => {}
            Some((last_len, last_flags)) if *last_flags == flags => *last_len += len,
            _ if is_full => break,
            _ => descriptors.push((len, flags)),
        }
    }
    assert!(!descriptors.is_empty(), "a device describes at least a byte of a range");
    descriptors
}

/// "Simple reply message".
fn simple(error: u32, cookie: u64, out: &mut BytesMut) {
    out.put_u32(NBD_SIMPLE_REPLY_MAGIC);
    out.put_u32(error);
    out.put_u64(cookie);
}

/// The longest prefix of `text` that has at most `max` bytes.
pub(super) fn clip(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}

impl Failure {
    /// Maps a device error to an NBD error.
    pub fn from_device(error: &BlockError, command: Command) -> Failure {
        let code = match error {
            BlockError::NoSpace => NBD_ENOSPC,
            BlockError::ReadOnly => NBD_EPERM,
            BlockError::OutOfRange => return past_the_end(command),
            // ESHUTDOWN would invite the client to reconnect, only to get the same error.
            BlockError::Fenced
            | BlockError::Medium { .. }
            | BlockError::OutcomeUnknown
            | BlockError::Written
            | BlockError::Differs { .. } => NBD_EIO,
            BlockError::ShuttingDown => NBD_ESHUTDOWN,
        };
        Failure { error: code, message: error.to_string().into() }
    }
}
