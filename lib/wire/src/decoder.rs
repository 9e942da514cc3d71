//! Decodes a byte stream into messages whose payloads are slices of the receive buffer. It does no I/O: the shell
//! receives into `buffer`, then calls `next` until that returns `None`.
//!
//! - D1: the buffer begins with a frame, at an address that is a multiple of 512, so every payload is aligned.
//!   After a compact frame, it may begin anywhere, and payloads that are not aligned are copied.
//! - D2: only the part of a frame that straddles the end of a buffer is moved.
//! - D3: memory grows with the bytes received. The length in a header is trusted only up to that of the longest
//!   complete frame so far.

use crate::channel::Channel;
use crate::compact;
use crate::error::FrameError;
use crate::frame::{FRAME_ALIGN, HEADER_BYTES, Header, Kind};
use crate::message::Message;
use ashlar_types::{BLOCK_BYTES, ClusterId, aligned_payload};
use bytes::BytesMut;

/// Sizes of receive buffers, in bytes: a quiet connection holds little, a busy one receives much at once.
const BUFFER_BYTES_MIN: usize = 16 << 10;
const BUFFER_BYTES_MAX: usize = 256 << 10;
/// Buffers kept for reuse once all of their slices are dropped.
const SPENT_BUFFERS: usize = 2;
/// Less room than this isn't worth a receive.
const ROOM_BYTES_MIN: usize = 4096;
/// Room for a frame with one block and a few without, so that a lone request arrives in one receive and is not moved.
const REQUEST_ROOM_BYTES: usize = BLOCK_BYTES as usize + 4 * FRAME_ALIGN;
const PAGE_BYTES: usize = 4096;

#[derive(Debug)]
pub struct Decoder {
    cluster: ClusterId,
    is_greeted: bool,
    takes_channels: bool,
    /// The channel of the last message.
    channel: Channel,
    buffer: BytesMut,
    /// The first frame's header, once its bytes are there.
    header: Option<Header>,
    /// The first frame's length if it is compact and its header has arrived, or else 0.
    compact_bytes: usize,
    has_compact_frames: bool,
    /// The size with which the current buffer was allocated.
    buffer_bytes: usize,
    /// The next buffer's size.
    size: usize,
    /// The most that was received at once since the buffer was made.
    received_max: usize,
    /// Bytes in the buffer when it was handed out.
    len_before: usize,
    /// The length of the longest complete frame so far, in bytes.
    longest_frame: usize,
    spent: Vec<BytesMut>,
}

impl Decoder {
    pub fn new(cluster: ClusterId) -> Decoder {
        Decoder {
            cluster,
            is_greeted: true,
            takes_channels: false,
            channel: Channel::NONE,
            buffer: BytesMut::new(),
            header: None,
            compact_bytes: 0,
            has_compact_frames: false,
            buffer_bytes: 0,
            size: BUFFER_BYTES_MIN,
            received_max: 0,
            len_before: 0,
            longest_frame: 0,
            spent: Vec::new(),
        }
    }

    /// A decoder whose first frame must be a hello or its reply, so that unauthorized peers cannot tie up much memory.
    pub fn greeting_first(cluster: ClusterId) -> Decoder {
        Decoder { is_greeted: false, ..Decoder::new(cluster) }
    }

    /// Also accepts the frames of a shared connection. The caller must then check [`Decoder::channel`] for each
    /// message.
    pub fn with_channels(self) -> Decoder {
        Decoder { takes_channels: true, ..self }
    }

    /// The channel of the message that [`Decoder::next`] returned last.
    #[inline]
    pub fn channel(&self) -> Channel {
        self.channel
    }

    /// Whether a compact frame has arrived.
    #[inline]
    pub fn has_compact_frames(&self) -> bool {
        self.has_compact_frames
    }

    /// The buffer to append received bytes to, up to its capacity, for example with tokio's `read_buf`. It always has
    /// room.
    pub fn buffer(&mut self) -> &mut BytesMut {
        self.make_room();
        self.len_before = self.buffer.len();
        &mut self.buffer
    }

    /// Like [`Decoder::buffer`], but by value, for an asynchronous receive by the kernel. Return the buffer with
    /// [`Decoder::put_buffer`].
    pub fn take_buffer(&mut self) -> BytesMut {
        std::mem::take(self.buffer())
    }

    /// Takes back the buffer of [`Decoder::take_buffer`], with what was received appended.
    pub fn put_buffer(&mut self, buffer: BytesMut) {
        assert!(self.buffer.is_empty() && self.buffer.capacity() == 0, "one buffer at a time");
        self.buffer = buffer;
    }

    /// Bytes that are waiting for the rest of their frame.
    pub fn pending_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the next message, or `None` until more is received. Unlike an iterator's, this `None` is not final.
    /// After an error, the stream is unusable.
    #[allow(clippy::should_implement_trait)] // `None` means "not yet"
    pub fn next(&mut self) -> Result<Option<Message>, FrameError> {
        self.received_max = self.received_max.max(self.buffer.len().saturating_sub(self.len_before));
        if compact::begins(&self.buffer) {
            return self.next_compact();
        }
        let Some(header) = self.read_header()? else { return Ok(None) };
        if self.buffer.len() < header.frame_bytes() {
            return Ok(None);
        }
        self.header = None;
        self.channel = header.channel;
        self.count_frame(header.frame_bytes());
        if self.has_compact_frames {
            return self.take_unaligned(header);
        }
        debug_assert!((self.buffer.as_ptr() as usize).is_multiple_of(FRAME_ALIGN), "a frame is aligned in memory");
        let message = header.take_message(&mut self.buffer);
        self.is_greeted |= message.is_ok();
        message.map(Some)
    }

    #[cold]
    fn take_unaligned(&mut self, header: Header) -> Result<Option<Message>, FrameError> {
        header.take_message(&mut compact::take_aligned(&mut self.buffer, header.frame_bytes())).map(Some)
    }

    #[inline(never)]
    fn next_compact(&mut self) -> Result<Option<Message>, FrameError> {
        let Some(header) = compact::Header::read(&self.buffer)? else { return Ok(None) };
        self.check_expected(header.kind, header.channel)?;
        if self.buffer.len() < header.frame_bytes() {
            self.compact_bytes = header.frame_bytes();
            return Ok(None);
        }
        (self.channel, self.compact_bytes, self.has_compact_frames) = (header.channel, 0, true);
        self.count_frame(header.frame_bytes());
        header.take_message(self.cluster, &mut self.buffer).map(Some)
    }

    /// Records the length of the frame that is about to be taken, for the sizes of later buffers.
    #[inline]
    fn count_frame(&mut self, frame_bytes: usize) {
        self.len_before = self.buffer.len() - frame_bytes;
        self.longest_frame = self.longest_frame.max(frame_bytes);
        if frame_bytes > BUFFER_BYTES_MAX {
            // Another long frame is likely. Use a small buffer, because the bytes that arrive with its header must be
            // copied into one that holds the frame.
            (self.size, self.received_max) = (BUFFER_BYTES_MIN, 0);
            self.spent.clear();
        }
    }

    #[inline]
    fn check_expected(&self, kind: Kind, channel: Channel) -> Result<(), FrameError> {
        if channel != Channel::NONE && !self.takes_channels {
            return Err(FrameError::Reserved { kind });
        }
        if !self.is_greeted && !kind.is_greeting() {
            return Err(FrameError::NotGreeted { kind });
        }
        Ok(())
    }

    /// Reads and checks the first frame's header as soon as it is there.
    #[inline]
    fn read_header(&mut self) -> Result<Option<Header>, FrameError> {
        if self.header.is_none()
            && let Some(bytes) = self.buffer.first_chunk::<HEADER_BYTES>()
        {
            let header = Header::read(bytes)?;
            let kind = header.kind;
            self.check_expected(kind, header.channel)?;
            if !kind.is_greeting() && header.cluster != self.cluster {
                return Err(FrameError::WrongCluster { expected: self.cluster, found: header.cluster });
            }
            if kind.is_greeting() && header.frame_bytes() > FRAME_ALIGN {
                let (found, most) = (header.frame_bytes() as u64, FRAME_ALIGN as u64);
                return Err(FrameError::TooLong { kind, what: "frame", found, most });
            }
            self.header = Some(header);
        }
        Ok(self.header)
    }

    /// Bytes of the first frame that are still to come, if that is known.
    fn missing_bytes(&self) -> usize {
        self.header.map_or(self.compact_bytes, |h| h.frame_bytes()).saturating_sub(self.buffer.len())
    }

    fn make_room(&mut self) {
        let (held, missing) = (self.buffer.len(), self.missing_bytes());
        let room = self.buffer.capacity() - held;
        let fits = if missing > 0 { room >= missing } else { room >= REQUEST_ROOM_BYTES };
        if fits {
            return;
        }
        // D3. The same payload may come with a slightly longer head.
        let believed = (held * 4).max(self.longest_frame + ROOM_BYTES_MIN);
        let whole = held + missing.max(ROOM_BYTES_MIN);
        let wanted = whole.min(self.size.max(believed)).max(held + ROOM_BYTES_MIN);
        let is_worth_moving = wanted >= whole || wanted >= 2 * self.buffer.capacity();
        if room >= ROOM_BYTES_MIN && !is_worth_moving {
            return;
        }
        self.adapt_size();
        let wanted = wanted.max(self.size);
        let mut fresh = self.fresh_buffer(wanted);
        fresh.extend_from_slice(&self.buffer);
        let mut old = std::mem::replace(&mut self.buffer, fresh);
        let old_bytes = std::mem::replace(&mut self.buffer_bytes, wanted);
        if old.capacity() > 0 && old_bytes <= BUFFER_BYTES_MAX && self.spent.len() < SPENT_BUFFERS {
            old.clear();
            self.spent.push(old);
        }
    }

    fn adapt_size(&mut self) {
        if self.received_max >= self.size / 2 {
            self.size = (self.size * 2).min(BUFFER_BYTES_MAX);
        } else if self.received_max < self.size / 8 {
            self.size = (self.size / 2).max(BUFFER_BYTES_MIN);
        }
        self.received_max = 0;
    }

    /// Returns an empty, page-aligned buffer, reusing a spent one if possible.
    fn fresh_buffer(&mut self, bytes: usize) -> BytesMut {
        for i in 0..self.spent.len() {
            // Alignment skips the bytes before the first page boundary, so reclaim one more page.
            if self.spent[i].try_reclaim(bytes + PAGE_BYTES - 1) {
                let mut buffer = self.spent.swap_remove(i);
                let skip = buffer.as_ptr().align_offset(PAGE_BYTES);
                return buffer.split_off(skip);
            }
        }
        if self.spent.len() == SPENT_BUFFERS {
            self.spent.remove(0);
        }
        aligned_payload(bytes)
    }
}
