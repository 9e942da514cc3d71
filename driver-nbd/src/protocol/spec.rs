//! The numbers of the protocol, under the specification's names, and our limits.

/// "Newstyle negotiation": the server's first eight bytes.
pub const NBDMAGIC: u64 = 0x4e42_444d_4147_4943;
/// The second eight, and the start of each option request.
pub const IHAVEOPT: u64 = 0x4948_4156_454F_5054;
/// The start of each option reply.
pub const NBD_OPT_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
pub const NBD_REQUEST_MAGIC: u32 = 0x2560_9513;
pub const NBD_EXTENDED_REQUEST_MAGIC: u32 = 0x21e4_1c71;
pub const NBD_SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
pub const NBD_STRUCTURED_REPLY_MAGIC: u32 = 0x668e_33ef;
pub const NBD_EXTENDED_REPLY_MAGIC: u32 = 0x6e8a_278c;

// "Handshake flags", "Client flags".
pub const NBD_FLAG_FIXED_NEWSTYLE: u16 = 1 << 0;
pub const NBD_FLAG_NO_ZEROES: u16 = 1 << 1;
pub const NBD_FLAG_C_FIXED_NEWSTYLE: u32 = 1 << 0;
pub const NBD_FLAG_C_NO_ZEROES: u32 = 1 << 1;

// "Transmission flags".
pub const NBD_FLAG_HAS_FLAGS: u16 = 1 << 0;
pub const NBD_FLAG_READ_ONLY: u16 = 1 << 1;
pub const NBD_FLAG_SEND_FLUSH: u16 = 1 << 2;
pub const NBD_FLAG_SEND_FUA: u16 = 1 << 3;
pub const NBD_FLAG_SEND_TRIM: u16 = 1 << 5;
pub const NBD_FLAG_SEND_WRITE_ZEROES: u16 = 1 << 6;
pub const NBD_FLAG_SEND_DF: u16 = 1 << 7;
pub const NBD_FLAG_CAN_MULTI_CONN: u16 = 1 << 8;
pub const NBD_FLAG_SEND_RESIZE: u16 = 1 << 9;
pub const NBD_FLAG_SEND_CACHE: u16 = 1 << 10;
pub const NBD_FLAG_SEND_FAST_ZERO: u16 = 1 << 11;
pub const NBD_FLAG_BLOCK_STATUS_PAYLOAD: u16 = 1 << 12;

// "Option types".
pub const NBD_OPT_EXPORT_NAME: u32 = 1;
pub const NBD_OPT_ABORT: u32 = 2;
pub const NBD_OPT_LIST: u32 = 3;
pub const NBD_OPT_STARTTLS: u32 = 5;
pub const NBD_OPT_INFO: u32 = 6;
pub const NBD_OPT_GO: u32 = 7;
pub const NBD_OPT_STRUCTURED_REPLY: u32 = 8;
pub const NBD_OPT_LIST_META_CONTEXT: u32 = 9;
pub const NBD_OPT_SET_META_CONTEXT: u32 = 10;
pub const NBD_OPT_EXTENDED_HEADERS: u32 = 11;

// "Option reply types".
pub const NBD_REP_ACK: u32 = 1;
pub const NBD_REP_SERVER: u32 = 2;
pub const NBD_REP_INFO: u32 = 3;
pub const NBD_REP_META_CONTEXT: u32 = 4;
pub const NBD_REP_ERR_UNSUP: u32 = (1 << 31) + 1;
pub const NBD_REP_ERR_POLICY: u32 = (1 << 31) + 2;
pub const NBD_REP_ERR_INVALID: u32 = (1 << 31) + 3;
pub const NBD_REP_ERR_TLS_REQD: u32 = (1 << 31) + 5;
pub const NBD_REP_ERR_UNKNOWN: u32 = (1 << 31) + 6;
pub const NBD_REP_ERR_SHUTDOWN: u32 = (1 << 31) + 7;
pub const NBD_REP_ERR_TOO_BIG: u32 = (1 << 31) + 9;
pub const NBD_REP_ERR_EXT_HEADER_REQD: u32 = (1 << 31) + 10;

// Under `NBD_REP_INFO`.
pub const NBD_INFO_EXPORT: u16 = 0;
pub const NBD_INFO_NAME: u16 = 1;
pub const NBD_INFO_DESCRIPTION: u16 = 2;
pub const NBD_INFO_BLOCK_SIZE: u16 = 3;

// "Request types".
pub const NBD_CMD_READ: u16 = 0;
pub const NBD_CMD_WRITE: u16 = 1;
pub const NBD_CMD_DISC: u16 = 2;
pub const NBD_CMD_FLUSH: u16 = 3;
pub const NBD_CMD_TRIM: u16 = 4;
pub const NBD_CMD_CACHE: u16 = 5;
pub const NBD_CMD_WRITE_ZEROES: u16 = 6;
pub const NBD_CMD_BLOCK_STATUS: u16 = 7;
/// Of the experimental extension `RESIZE`: the offset is the new size, the length zero.
pub const NBD_CMD_RESIZE: u16 = 8;

// "Command flags".
pub const NBD_CMD_FLAG_FUA: u16 = 1 << 0;
pub const NBD_CMD_FLAG_NO_HOLE: u16 = 1 << 1;
pub const NBD_CMD_FLAG_DF: u16 = 1 << 2;
pub const NBD_CMD_FLAG_REQ_ONE: u16 = 1 << 3;
pub const NBD_CMD_FLAG_FAST_ZERO: u16 = 1 << 4;
pub const NBD_CMD_FLAG_PAYLOAD_LEN: u16 = 1 << 5;

// "Structured reply flags", "Structured reply types".
pub const NBD_REPLY_FLAG_DONE: u16 = 1 << 0;
pub const NBD_REPLY_TYPE_NONE: u16 = 0;
pub const NBD_REPLY_TYPE_OFFSET_DATA: u16 = 1;
pub const NBD_REPLY_TYPE_OFFSET_HOLE: u16 = 2;
pub const NBD_REPLY_TYPE_BLOCK_STATUS: u16 = 5;
pub const NBD_REPLY_TYPE_BLOCK_STATUS_EXT: u16 = 6;
pub const NBD_REPLY_TYPE_ERROR: u16 = (1 << 15) + 1;

// "Error values".
pub const NBD_EPERM: u32 = 1;
pub const NBD_EIO: u32 = 5;
pub const NBD_EINVAL: u32 = 22;
pub const NBD_ENOSPC: u32 = 28;
pub const NBD_EOVERFLOW: u32 = 75;
pub const NBD_ENOTSUP: u32 = 95;
pub const NBD_ESHUTDOWN: u32 = 108;

// "The `base:` metadata namespace".
pub const BASE_ALLOCATION: &str = "base:allocation";
/// QEMU's "NBD protocol support": where in a chain of images the data of each extent lies; 0 in none, 1 in the one on top.
pub const ALLOCATION_DEPTH: &str = "qemu:allocation-depth";
/// Before the name of a snapshot: what was written, zeroed or trimmed since it was taken has [`NBD_STATE_DIRTY`].
pub const CHANGED_SINCE: &str = "ashlar:changed-since:";
/// The same under the name that backup tools know from QEMU.
pub const DIRTY_BITMAP: &str = "qemu:dirty-bitmap:";
pub const NBD_STATE_DIRTY: u32 = 1 << 0;
pub const NBD_STATE_HOLE: u32 = 1 << 0;
pub const NBD_STATE_ZERO: u32 = 1 << 1;

/// Bytes of magic, flags, type, cookie, offset and length.
pub const REQUEST_BYTES: usize = 28;
/// The same with a length of 64 bits.
pub const EXTENDED_REQUEST_BYTES: usize = 32;
/// Bytes of magic, option and length.
pub const OPTION_HEADER_BYTES: usize = 16;
/// "Conventions": a string "MUST be no longer than 4096 bytes".
pub const STRING_BYTES_MAX: usize = 4096;
/// Option data that we look at: room for a longest name and fifteen longest contexts. More is skipped unread and answered
/// `NBD_REP_ERR_TOO_BIG`.
pub const OPTION_BYTES_MAX: u32 = 64 << 10;
/// An option that claims more is not waited for: it is refused at once, and the connection closed.
pub const SKIPPED_OPTION_BYTES_MAX: u32 = 32 << 20;
/// Contexts that a connection may select.
pub const CONTEXTS_MAX: usize = 16;
/// "Block size constraints": reads and writes up to here "SHOULD NOT be considered a denial of service attack", and that is
/// what we take.
pub const PAYLOAD_BYTES_MAX: u32 = 32 << 20;
/// The payload of a refused write is skipped up to here, so that the client hears why. A longer one closes the connection
/// ("Block size constraints": "MAY initiate a hard disconnect").
pub const SKIPPED_BYTES_MAX: u32 = 64 << 20;
/// Descriptors in one `NBD_REPLY_TYPE_BLOCK_STATUS`; "the server MAY return less data than requested".
pub const DESCRIPTORS_MAX: usize = 16 << 10;

/// "Block size constraints". The smallest is 1: the device takes any alignment, so a client that asks for single bytes gets
/// them instead of an error. Only a volume with 4096-byte sectors announces more. 4096 is the block of checksums and sharing, below which a write is a read-modify-write.
pub const BLOCK_SIZE_MIN: u32 = 1;
pub const BLOCK_SIZE_PREFERRED: u32 = 4096;
