//! Writes replies to the socket. Replies that are ready together go into one write, and payloads are not copied.

use super::Limits;
use super::flight::{Finished, InFlight, Outcome};
use super::pace::StallTimer;
use super::reader::StopReason;
use super::slices::Slice;
use super::window::{BUFFERED_BYTES, Window, WindowUsage};
use crate::protocol::{Command, Failure, ReplyStyle, Request, Run, find_runs};
use ashlar_types::BlockReply;
use bytes::{Bytes, BytesMut};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// The most buffers in one vectored write. More only cost another call.
const SLICES_MAX: usize = 64;

/// A header arena that has grown beyond this is freed, because an unusually large batch rarely recurs.
const ARENA_CAPACITY_MAX: usize = 64 << 10;

/// Held by the writer task. Dropping it signals that the writer has ended, even if the task was aborted.
pub(super) struct WriterGuard {
    pub flight: Arc<InFlight>,
    pub window: Arc<Window>,
}

impl Drop for WriterGuard {
    fn drop(&mut self) {
        self.flight.writer_is_gone();
        self.window.close();
    }
}

/// Writes replies until the reader is done and every request has its reply, or until writing fails. After each batch,
/// `on_written` receives the bytes of its reads that the device completed.
pub(super) async fn write_replies<W: AsyncWrite + Unpin>(
    flight: &InFlight,
    style: &ReplyStyle,
    limits: &Limits,
    socket: &mut W,
    mut on_written: impl FnMut(WindowUsage),
) -> Result<(), StopReason> {
    let mut batch = Vec::new();
    let mut outgoing = Outgoing::default();
    loop {
        flight.next_batch(&mut batch).await;
        if batch.is_empty() {
            return Ok(());
        }
        let usage = WindowUsage::of(&batch);
        for finished in &mut batch {
            outgoing.push(style, finished);
        }
        outgoing.send(flight, StallTimer::new(limits, &flight.writer_wait), socket).await?;
        on_written(usage);
    }
}

/// The replies to be written, in order. Their headers share one arena.
#[derive(Default)]
struct Outgoing {
    headers: BytesMut,
    pieces: Vec<Piece>,
    /// How many bytes of `headers` are already in `pieces`.
    headers_queued: usize,
    /// A scratch buffer, kept to reuse its allocation.
    runs: Vec<Run>,
    /// The total bytes written to the socket.
    sent_bytes: u64,
}

enum Piece {
    Header(Range<usize>),
    Payload(Bytes),
}

impl Outgoing {
    fn push(&mut self, style: &ReplyStyle, finished: &mut Finished) {
        let request = finished.request;
        match std::mem::replace(&mut finished.outcome, Outcome::Device(Ok(BlockReply::Done))) {
            Outcome::Refused(failure) => style.failure(&request, &failure, &mut self.headers),
            Outcome::Device(Err(error)) => {
                style.failure(&request, &Failure::from_device(&error, request.command), &mut self.headers);
            }
            Outcome::Device(Ok(reply)) => self.push_success(style, &request, reply),
            Outcome::Slice(Slice { offset, len, data }) => match data {
                Ok(data) => self.push_data(style, &request, offset..offset + u64::from(len), data),
                Err(error) if request.ends_with(offset, len) => {
                    style.failure(&request, &Failure::from_device(&error, request.command), &mut self.headers);
                }
                Err(_) => {} // The last slice reports the error (L2 in slices.rs).
            },
        }
        self.queue_headers();
    }

    fn push_success(&mut self, style: &ReplyStyle, request: &Request, reply: BlockReply) {
        match (request.command, reply) {
            (Command::Read { .. }, BlockReply::Data(data)) => {
                self.push_data(style, request, request.offset..request.offset + request.len, data)
            }
            (Command::BlockStatus { .. }, BlockReply::Extents(extents)) => {
                style.block_status(request, &extents, &mut self.headers);
            }
            (Command::BlockStatus { .. }, BlockReply::Layers(extents)) => {
                style.layers_status(request, &extents, &mut self.headers);
            }
            (Command::Cache, BlockReply::Data(_)) => style.done(request, &mut self.headers),
            (command, BlockReply::Done) if !matches!(command, Command::Read { .. }) || request.len == 0 => {
                style.done(request, &mut self.headers);
            }
            (command, reply) => panic!("a device answered {command:?} with {reply:?}"),
        }
    }

    fn push_data(&mut self, style: &ReplyStyle, request: &Request, range: Range<u64>, data: Vec<Bytes>) {
        let len: usize = data.iter().map(Bytes::len).sum();
        assert_eq!(len as u64, range.end - range.start, "a device answers a read with exactly the bytes asked for");
        let mut runs = std::mem::take(&mut self.runs);
        if style.may_fragment(request) {
            find_runs(range.start, &data, &mut runs);
        } else {
            runs.push(Run { len: u32::try_from(len).expect("a read has at most 32 MiB"), is_hole: false });
        }
        let (mut offset, mut data, mut piece) = (range.start, data.into_iter(), Bytes::new());
        for Run { len, is_hole } in runs.drain(..) {
            match is_hole {
                true => style.hole(request, offset, len, &mut self.headers),
                false => style.data_header(request, offset, len, &mut self.headers),
            }
            self.queue_headers();
            offset += u64::from(len);
            let mut left = len as usize;
            while left > 0 {
                while piece.is_empty() {
                    piece = data.next().expect("the runs are as long as the data");
                }
                let part = piece.split_to(left.min(piece.len()));
                left -= part.len();
                if !is_hole {
                    self.pieces.push(Piece::Payload(part));
                }
            }
        }
        self.runs = runs;
    }

    /// Queues the bytes that were appended to `headers` since the previous call.
    fn queue_headers(&mut self) {
        let new = std::mem::replace(&mut self.headers_queued, self.headers.len())..self.headers.len();
        match self.pieces.last_mut() {
            _ if new.is_empty() => {}
            Some(Piece::Header(last)) => last.end = new.end,
            _ => self.pieces.push(Piece::Header(new)),
        }
    }

    async fn send<W: AsyncWrite + Unpin>(
        &mut self,
        flight: &InFlight,
        mut timer: StallTimer<'_>,
        socket: &mut W,
    ) -> Result<(), StopReason> {
        let mut first = 0; // The first piece that is not completely written.
        let mut skip = 0; // The bytes of that piece that are written.
        while first < self.pieces.len() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let mut count = 0;
            for (slice, piece) in slices.iter_mut().zip(&self.pieces[first..]) {
                let bytes = self.bytes(piece);
                *slice = IoSlice::new(if count == 0 { &bytes[skip..] } else { bytes });
                count += 1;
            }
            let mut written = timer.watch(socket.write_vectored(&slices[..count]), || flight.memory_use()).await??;
            if written == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
            timer.on_bytes(written);
            self.on_sent(written as u64, flight);
            while written > 0 {
                let left = self.bytes(&self.pieces[first]).len() - skip;
                if written < left {
                    skip += written;
                    break;
                }
                written -= left;
                skip = 0;
                first += 1;
            }
        }
        // TLS may still buffer data that the socket has not accepted.
        timer.watch(socket.flush(), || flight.memory_use()).await??;
        self.pieces.clear();
        self.headers.clear();
        self.headers_queued = 0;
        if self.headers.capacity() > ARENA_CAPACITY_MAX {
            *self = Outgoing { sent_bytes: self.sent_bytes, ..Outgoing::default() };
        }
        Ok(())
    }

    /// Counts written bytes even in the middle of a reply, so that a client on a slow link returns its trust early (F5
    /// in flight.rs).
    fn on_sent(&mut self, count: u64, flight: &InFlight) {
        let before = self.sent_bytes;
        self.sent_bytes = before.saturating_add(count);
        if (before..self.sent_bytes).contains(&BUFFERED_BYTES) {
            flight.on_replies_consumed();
        }
    }

    fn bytes<'a>(&'a self, piece: &'a Piece) -> &'a [u8] {
        match piece {
            Piece::Header(range) => &self.headers[range.clone()],
            Piece::Payload(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Context as Meta, ContextIds, Headers};
    use crate::server::accounts::Accounts;
    use ashlar_types::{BlockError, Completions};
    use std::pin::Pin;
    use std::task::{Context, Poll};

    /// A socket that accepts up to `at_most` bytes in each write.
    struct Sink {
        at_most: usize,
        writes: usize,
        bytes: Vec<u8>,
    }

    impl AsyncWrite for Sink {
        fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(context, &[IoSlice::new(bytes)])
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            self.writes += 1;
            let before = self.bytes.len();
            let end = before + self.at_most;
            for slice in slices {
                let room = slice.len().min(end - self.bytes.len());
                self.bytes.extend_from_slice(&slice[..room]);
            }
            Poll::Ready(Ok(self.bytes.len() - before))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn seat() -> crate::server::accounts::Seat {
        Arc::new(Accounts::new(1, 0, 0)).seat("disk").expect("the first")
    }

    /// Returns the writer's output for a read in several buffers, a write, a failed read and a block status.
    fn written(at_most: usize) -> Sink {
        let flight = InFlight::new(100, 1 << 20, seat());
        let mut sink = Sink { at_most, writes: 0, bytes: Vec::new() };
        let style = ReplyStyle { headers: Headers::Structured, contexts: vec![Meta::Allocation] };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        runtime.block_on(async {
            let contexts = ContextIds::all(&style.contexts);
            let read = Command::Read { whole: false };
            let commands =
                [read, Command::Write, read, Command::BlockStatus { one: false, contexts, by_layers: false }];
            for (cookie, command) in (0..).zip(commands) {
                flight.reserve(Request { cookie, command, offset: 0, len: 5 }).await.keep();
            }
            let pieces = [&b"ab"[..], b"", b"cde"].map(Bytes::from_static);
            flight.complete(0, Ok(BlockReply::Data(pieces.to_vec())));
            flight.complete(2, Err(BlockError::NoSpace));
            flight.complete(1, Ok(BlockReply::Done));
            let extent = ashlar_types::Extent { len: 5, allocated: true, zero: false };
            flight.complete(3, Ok(BlockReply::Extents(vec![extent])));
            flight.reader_is_done();
            write_replies(&flight, &style, &Limits::default(), &mut sink, drop).await.expect("the sink takes all");
        });
        sink
    }

    #[test]
    fn an_oversized_header_arena_is_freed() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let flight = InFlight::new(1, 1 << 20, seat());
        let mut sink = Sink { at_most: usize::MAX / 2, writes: 0, bytes: Vec::new() };
        let mut outgoing = Outgoing::default();
        outgoing.headers.extend_from_slice(&[0; 1 << 20]);
        outgoing.pieces.push(Piece::Header(0..1 << 20));
        runtime.block_on(async {
            outgoing
                .send(&flight, StallTimer::new(&Limits::default(), &flight.writer_wait), &mut sink)
                .await
                .expect("the sink takes all");
        });
        assert!(sink.bytes.len() == 1 << 20 && outgoing.headers.capacity() <= ARENA_CAPACITY_MAX);
    }

    #[test]
    fn replies_that_are_ready_together_leave_in_one_write() {
        let sink = written(usize::MAX / 2);
        assert_eq!(sink.writes, 1);
        let message = "the pool is full";
        assert_eq!(sink.bytes.len(), (20 + 8 + 5) + 16 + (20 + 6 + message.len()) + (20 + 4 + 8));
        assert_eq!(&sink.bytes[28..33], b"abcde");
    }

    #[test]
    fn short_writes_produce_the_same_bytes() {
        let whole = written(usize::MAX / 2).bytes;
        for at_most in 1..whole.len() {
            assert_eq!(written(at_most).bytes, whole, "{at_most} bytes at a time");
        }
    }
}
