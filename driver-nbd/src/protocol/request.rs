//! Decodes and validates the requests of the transmission phase before they reach the device.

use super::context::{Context, ContextIds};
use super::handshake::Violation;
use super::reply::{Headers, ReplyStyle};
use super::spec::*;
use bytes::Buf;

/// A request's operation. There is no FUA flag, because every completed write is durable (R1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// `whole`: `NBD_CMD_FLAG_DF`.
    Read {
        whole: bool,
    },
    Write,
    Flush,
    Trim,
    Cache,
    /// The request's offset is the new size.
    Resize,
    /// `keep_allocated`: `NBD_CMD_FLAG_NO_HOLE`.
    WriteZeroes {
        keep_allocated: bool,
    },
    /// `one`: `NBD_CMD_FLAG_REQ_ONE`. `by_layers`: the reply is built from a query of which layer has each block.
    BlockStatus {
        one: bool,
        contexts: ContextIds,
        by_layers: bool,
    },
}

/// A decoded request, with the fields that its reply needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The client's own number, sent back with the reply ("cookie", in older texts "handle").
    pub cookie: u64,
    pub command: Command,
    pub offset: u64,
    pub len: u64,
}

impl Request {
    pub(crate) fn ends_with(&self, offset: u64, len: u32) -> bool {
        offset + u64::from(len) == self.offset + self.len
    }
}

/// Why a request failed, as an NBD error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// One of the specification's "Error values".
    pub error: u32,
    /// A human-readable text, sent if structured replies were negotiated.
    pub message: std::borrow::Cow<'static, str>,
}

impl Failure {
    pub const fn new(error: u32, message: &'static str) -> Failure {
        Failure { error, message: std::borrow::Cow::Borrowed(message) }
    }
}

/// A request header as it was received.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub flags: u16,
    pub kind: u16,
    pub cookie: u64,
    pub offset: u64,
    pub len: u64,
    /// The bytes that follow the header, even if the request is refused.
    pub payload_bytes: u64,
}

/// The longest payload of a block status that names no context twice.
const FILTER_BYTES_MAX: u64 = 8 + 4 * CONTEXTS_MAX as u64;

impl Header {
    /// Decodes the "Request message" header at the front of `input`, and returns it with the remaining input. Returns
    /// `None` if the header is incomplete.
    pub fn decode(input: &[u8], headers: Headers) -> Result<Option<(Header, &[u8])>, Violation> {
        let is_extended = headers == Headers::Extended;
        let (magic, len) = match is_extended {
            true => (NBD_EXTENDED_REQUEST_MAGIC, EXTENDED_REQUEST_BYTES),
            false => (NBD_REQUEST_MAGIC, REQUEST_BYTES),
        };
        // Detect a wrong magic number at its first wrong byte.
        let seen = input.len().min(4);
        if input[..seen] != magic.to_be_bytes()[..seen] {
            let mut start = [0; 4];
            start[..seen].copy_from_slice(&input[..seen]);
            return Err(Violation::RequestMagic(u32::from_be_bytes(start)));
        }
        if input.len() < len {
            return Ok(None);
        }
        let mut rest = &input[4..];
        let (flags, kind, cookie, offset) = (rest.get_u16(), rest.get_u16(), rest.get_u64(), rest.get_u64());
        let len = if is_extended { rest.get_u64() } else { rest.get_u32().into() };
        // An extended write "MUST use the flag", and QEMU's (seen with 10.0) does not.
        let has_payload = kind == NBD_CMD_WRITE || (is_extended && flags & NBD_CMD_FLAG_PAYLOAD_LEN != 0);
        let payload_bytes = if has_payload { len } else { 0 };
        Ok(Some((Header { flags, kind, cookie, offset, len, payload_bytes }, rest)))
    }

    /// The payload bytes that are parsed with the header: the filter of a block status, unless it is too long.
    pub fn filter_bytes(&self) -> usize {
        let is_filter = self.kind == NBD_CMD_BLOCK_STATUS && self.payload_bytes <= FILTER_BYTES_MAX;
        if is_filter { self.payload_bytes as usize } else { 0 }
    }

    /// A placeholder request with only the fields that an error reply needs.
    pub fn refused(&self) -> Request {
        Request { cookie: self.cookie, command: Command::Flush, offset: self.offset, len: 0 }
    }

    fn has(&self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    /// Builds the request. Fails for an unknown command, or for flags not "documented for the particular command".
    pub fn request(&self, filter: &[u8], style: &ReplyStyle) -> Result<Request, Failure> {
        let payload_len = if style.headers == Headers::Extended { NBD_CMD_FLAG_PAYLOAD_LEN } else { 0 };
        let mut len = self.len;
        let (command, flags) = match self.kind {
            NBD_CMD_READ => {
                // "Clients MUST NOT set `NBD_CMD_FLAG_DF` unless [`NBD_FLAG_SEND_DF`] is set".
                let flags = if style.headers == Headers::Simple { 0 } else { NBD_CMD_FLAG_DF };
                (Command::Read { whole: self.has(NBD_CMD_FLAG_DF) }, flags)
            }
            NBD_CMD_WRITE => (Command::Write, payload_len),
            NBD_CMD_FLUSH => (Command::Flush, 0),
            NBD_CMD_TRIM => (Command::Trim, 0),
            NBD_CMD_CACHE => (Command::Cache, 0),
            NBD_CMD_RESIZE => (Command::Resize, 0),
            NBD_CMD_WRITE_ZEROES => (
                Command::WriteZeroes { keep_allocated: self.has(NBD_CMD_FLAG_NO_HOLE) },
                NBD_CMD_FLAG_NO_HOLE | NBD_CMD_FLAG_FAST_ZERO,
            ),
            NBD_CMD_BLOCK_STATUS => {
                let mut contexts = ContextIds::all(&style.contexts);
                if self.has(payload_len) {
                    let wrong = Failure::new(
                        NBD_EINVAL,
                        "the payload must be a length followed by distinct negotiated context ids",
                    );
                    (len, contexts) = decode_filter(filter, &style.contexts).ok_or(wrong)?;
                }
                (self.block_status(len, contexts, style)?, NBD_CMD_FLAG_REQ_ONE | payload_len)
            }
            _ => return Err(Failure::new(NBD_EINVAL, "unknown command")),
        };
        // `NBD_CMD_FLAG_FUA`: "the server MUST accept all commands with this bit set (even by ignoring the bit)".
        if self.has(!(flags | NBD_CMD_FLAG_FUA)) {
            return Err(Failure::new(NBD_EINVAL, "unknown or misplaced command flag"));
        }
        Ok(Request { cookie: self.cookie, command, offset: self.offset, len })
    }

    fn block_status(&self, len: u64, contexts: ContextIds, style: &ReplyStyle) -> Result<Command, Failure> {
        if contexts.count() == 0 {
            return Err(Failure::new(NBD_EINVAL, "block status requires a negotiated context"));
        }
        let one = self.has(NBD_CMD_FLAG_REQ_ONE);
        // A layer query skips empty chunks, and so covers a much longer range at a time.
        let is_long_scan = !one && len > u32::MAX.into();
        let by_layers = is_long_scan || contexts.of(&style.contexts).any(|(_, context)| context != Context::Allocation);
        Ok(Command::BlockStatus { one, contexts, by_layers })
    }
}

/// "64 bits, effect length; n * 32 bits, list of metacontext ids to use".
fn decode_filter(filter: &[u8], selected: &[Context]) -> Option<(u64, ContextIds)> {
    let (len, ids) = filter.split_first_chunk()?;
    let (ids, []) = ids.as_chunks() else { return None };
    Some((u64::from_be_bytes(*len), ContextIds::filter(selected, ids.iter().copied().map(u32::from_be_bytes))?))
}

/// What a client may do to an export besides reading it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rights {
    pub may_write: bool,
    pub may_resize: bool,
    /// A power of two that offsets and lengths must be multiples of.
    pub alignment: u32,
}

/// Runs the checks that do not depend on the device's size.
pub(super) fn check(header: &Header, request: &Request, rights: Rights) -> Result<(), Failure> {
    let is_too_long = request.len > PAYLOAD_BYTES_MAX.into();
    let is_unaligned = (request.offset | request.len) & u64::from(rights.alignment - 1) != 0;
    let (error, message) = match request.command {
        Command::Write | Command::Trim | Command::WriteZeroes { .. } | Command::Resize if !rights.may_write => {
            (NBD_EPERM, "the export is read-only")
        }
        Command::Read { .. } | Command::Write | Command::Trim | Command::WriteZeroes { .. } if is_unaligned => {
            (NBD_EINVAL, "the request is not aligned to the export's 4096-byte sectors")
        }
        // "SHOULD NOT return `NBD_EOVERFLOW` except [..] when `NBD_CMD_FLAG_DF`".
        Command::Read { whole: true } if is_too_long => (NBD_EOVERFLOW, "a read of more than 32 MiB"),
        Command::Read { whole: false } if is_too_long => (NBD_EINVAL, "a read of more than 32 MiB"),
        Command::Write if is_too_long => (NBD_EINVAL, "a write of more than 32 MiB"),
        Command::Flush if request.len != 0 || request.offset != 0 => {
            (NBD_EINVAL, "a flush must have offset 0 and length 0")
        }
        // The same error as for any command that was not advertised.
        Command::Resize if !rights.may_resize => (NBD_EINVAL, "the export is not resizable"),
        Command::Resize if request.len != 0 => {
            (NBD_EINVAL, "a resize must have the new size as its offset, and length 0")
        }
        Command::BlockStatus { .. } if request.len == 0 => {
            (NBD_EINVAL, "a block status request must not have length 0")
        }
        // Zeroes that stay allocated are written like data. Other zeroes only change metadata.
        Command::WriteZeroes { keep_allocated: true } if header.has(NBD_CMD_FLAG_FAST_ZERO) => {
            (NBD_ENOTSUP, "zeroing without a hole is no faster than writing")
        }
        _ => return Ok(()),
    };
    Err(Failure::new(error, message))
}

/// The error for a request that extends past the end of the export ("Error values").
pub(crate) fn past_the_end(command: Command) -> Failure {
    match command {
        Command::Write | Command::WriteZeroes { .. } => Failure::new(NBD_ENOSPC, "past the end of the export"),
        _ => Failure::new(NBD_EINVAL, "past the end of the export"),
    }
}
