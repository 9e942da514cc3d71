//! Replies: what is ready together leaves in one write, payloads by reference.

use super::Limits;
use super::flight::{Finished, Flight, Outcome};
use super::pace::Pace;
use super::reader::Ended;
use super::slices::Slice;
use super::window::{Answered, BUFFERED_BYTES, Window};
use crate::protocol::{Command, Failure, ReplyStyle, Request, Run, find_runs};
use ashlar_types::BlockReply;
use bytes::{Bytes, BytesMut};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Pieces handed to one write call; more is only a further call.
const SLICES_MAX: usize = 64;

/// An arena that grew beyond this is given back: what is longer than most batches need is rarely needed twice.
const HEADS_KEPT_BYTES: usize = 64 << 10;

/// Held by the writer; tells when it ends, also if it is aborted.
pub(super) struct WriterSide {
    pub flight: Arc<Flight>,
    pub window: Arc<Window>,
}

impl Drop for WriterSide {
    fn drop(&mut self) {
        self.flight.writer_is_gone();
        self.window.close();
    }
}

/// Writes replies until the reader is done and everything is answered, or the client can't be written to. `on_written` is told the
/// bytes of reads that a device has answered.
pub(super) async fn write_replies<W: AsyncWrite + Unpin>(
    flight: &Flight,
    style: &ReplyStyle,
    limits: &Limits,
    socket: &mut W,
    mut on_written: impl FnMut(Answered),
) -> Result<(), Ended> {
    let mut batch = Vec::new();
    let mut outgoing = Outgoing::default();
    loop {
        flight.next_batch(&mut batch).await;
        if batch.is_empty() {
            return Ok(());
        }
        let answered = Answered::of(&batch);
        for finished in &mut batch {
            outgoing.push(style, finished);
        }
        outgoing.send(flight, Pace::new(limits, &flight.writer_halts), socket).await?;
        on_written(answered);
    }
}

/// Replies on their way out, in order. The heads of all of them stand in one arena.
#[derive(Default)]
struct Outgoing {
    heads: BytesMut,
    pieces: Vec<Piece>,
    /// How much of `heads` is in `pieces`.
    heads_placed: usize,
    /// Kept only for its room.
    runs: Vec<Run>,
    /// That the socket has ever taken.
    sent_bytes: u64,
}

enum Piece {
    Heads(Range<usize>),
    Payload(Bytes),
}

impl Outgoing {
    fn push(&mut self, style: &ReplyStyle, finished: &mut Finished) {
        let request = finished.request;
        match std::mem::replace(&mut finished.outcome, Outcome::Device(Ok(BlockReply::Done))) {
            Outcome::Refused(failure) => style.failure(&request, &failure, &mut self.heads),
            Outcome::Device(Err(error)) => {
                style.failure(&request, &Failure::from_device(&error, request.command), &mut self.heads);
            }
            Outcome::Device(Ok(reply)) => self.push_success(style, &request, reply),
            Outcome::Slice(Slice { offset, len, data }) => match data {
                Ok(data) => self.push_data(style, &request, offset..offset + u64::from(len), data),
                Err(error) if request.ends_with(offset, len) => {
                    style.failure(&request, &Failure::from_device(&error, request.command), &mut self.heads);
                }
                Err(_) => {} // L2
            },
        }
        self.place_heads();
    }

    fn push_success(&mut self, style: &ReplyStyle, request: &Request, reply: BlockReply) {
        match (request.command, reply) {
            (Command::Read { .. }, BlockReply::Data(data)) => {
                self.push_data(style, request, request.offset..request.offset + request.len, data)
            }
            (Command::BlockStatus { .. }, BlockReply::Extents(extents)) => {
                style.block_status(request, &extents, &mut self.heads);
            }
            (Command::BlockStatus { .. }, BlockReply::Layers(extents)) => {
                style.layers_status(request, &extents, &mut self.heads);
            }
            (Command::Cache, BlockReply::Data(_)) => style.done(request, &mut self.heads),
            (command, BlockReply::Done) if !matches!(command, Command::Read { .. }) || request.len == 0 => {
                style.done(request, &mut self.heads);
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
                true => style.hole(request, offset, len, &mut self.heads),
                false => style.data_header(request, offset, len, &mut self.heads),
            }
            self.place_heads();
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

    /// What was put into `heads` goes out next.
    fn place_heads(&mut self) {
        let new = std::mem::replace(&mut self.heads_placed, self.heads.len())..self.heads.len();
        match self.pieces.last_mut() {
            _ if new.is_empty() => {}
            Some(Piece::Heads(last)) => last.end = new.end,
            _ => self.pieces.push(Piece::Heads(new)),
        }
    }

    async fn send<W: AsyncWrite + Unpin>(
        &mut self,
        flight: &Flight,
        mut pace: Pace<'_>,
        socket: &mut W,
    ) -> Result<(), Ended> {
        let mut first = 0; // the piece that is not wholly written
        let mut skip = 0; // bytes of it that are
        while first < self.pieces.len() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let mut count = 0;
            for (slice, piece) in slices.iter_mut().zip(&self.pieces[first..]) {
                let bytes = self.bytes(piece);
                *slice = IoSlice::new(if count == 0 { &bytes[skip..] } else { bytes });
                count += 1;
            }
            let mut written = pace.keep(socket.write_vectored(&slices[..count]), || flight.hold()).await??;
            if written == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
            pace.on_bytes(written);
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
        // What TLS has taken may still wait for the socket.
        pace.keep(socket.flush(), || flight.hold()).await??;
        self.pieces.clear();
        self.heads.clear();
        self.heads_placed = 0;
        if self.heads.capacity() > HEADS_KEPT_BYTES {
            *self = Outgoing { sent_bytes: self.sent_bytes, ..Outgoing::default() };
        }
        Ok(())
    }

    /// Also in the middle of a reply, so that a client behind a slow link does not keep its trust for long.
    fn on_sent(&mut self, count: u64, flight: &Flight) {
        let before = self.sent_bytes;
        self.sent_bytes = before.saturating_add(count);
        if (before..self.sent_bytes).contains(&BUFFERED_BYTES) {
            flight.on_replies_taken();
        }
    }

    fn bytes<'a>(&'a self, piece: &'a Piece) -> &'a [u8] {
        match piece {
            Piece::Heads(range) => &self.heads[range.clone()],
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

    /// Takes at most so many bytes with each write.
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

    /// A read in pieces, a write, a refused read and block status, all completed; what the writer makes of them.
    fn written(at_most: usize) -> Sink {
        let flight = Flight::new(100, 1 << 20, seat());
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
    fn a_long_reply_leaves_no_long_arena_behind() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let flight = Flight::new(1, 1 << 20, seat());
        let mut sink = Sink { at_most: usize::MAX / 2, writes: 0, bytes: Vec::new() };
        let mut outgoing = Outgoing::default();
        outgoing.heads.extend_from_slice(&[0; 1 << 20]);
        outgoing.pieces.push(Piece::Heads(0..1 << 20));
        runtime.block_on(async {
            outgoing
                .send(&flight, Pace::new(&Limits::default(), &flight.writer_halts), &mut sink)
                .await
                .expect("the sink takes all");
        });
        assert!(sink.bytes.len() == 1 << 20 && outgoing.heads.capacity() <= HEADS_KEPT_BYTES);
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
    fn writes_cut_anywhere_leave_the_same_bytes() {
        let whole = written(usize::MAX / 2).bytes;
        for at_most in 1..whole.len() {
            assert_eq!(written(at_most).bytes, whole, "{at_most} bytes at a time");
        }
    }
}
