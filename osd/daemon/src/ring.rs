//! A safe interface to the data thread's io_uring, which serves the disk, the sockets and the eventfd. `shell` calls
//! this module, which knows nothing of messages or the disk layout.
//!
//! - G1: a slot owns the descriptor and all memory that the kernel may access (buffers, pieces, vectors and message
//!   headers), from before the submission until the completion is reaped.
//! - G2: a slot's heap memory never moves while it is in flight.
//! - G3: a ring that is dropped with operations in flight leaks their memory, because the kernel may still write to it.
//!
//! JUSTIFICATION for unsafe code: 4 KiB direct I/O at queue depth 32 reaches 249k reads and 287k writes per second this
//! way. Blocking calls on a thread pool reach 41k and 60k, and the unmaintained safe wrapper tokio-uring 222k and 262k.
#![allow(unsafe_code)] // io_uring's operations are raw pointers; no other module holds them

use bytes::{Bytes, BytesMut};
use io_uring::{IoUring, opcode, squeue, types};
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A descriptor that stays open while an operation uses it, even if its other owners drop it (G1).
pub type Descriptor = Arc<OwnedFd>;

/// The most pieces of one vectored write (UIO_MAXIOV).
pub const MAX_PIECES: usize = 1024;

const SUBMISSION_ENTRIES: u32 = 512;
const COMPLETION_ENTRIES: u32 = 4096;
/// The mode of kernels before 5.19.
const PLAIN: &str = "plain";
/// IORING_RECVSEND_POLL_FIRST of io_uring_enter(2), since Linux 5.19.
const RECVSEND_POLL_FIRST: u16 = 1;
/// The tag of a cancellation, which has no slot.
const NO_SLOT: u64 = u64::MAX;
/// How long a disk operation is resubmitted after EAGAIN or EINTR before it counts as failed: the usual timeout of a
/// SCSI command.
const RESUBMIT_LIMIT: Duration = Duration::from_secs(30);

/// An operation; given back with its completion, buffers and all.
pub enum Op {
    /// Waits for a connection on a listening socket.
    Accept { listener: Descriptor },
    /// Appends received bytes to the buffer, up to its capacity. Completes with 0 at the end of the stream.
    /// `is_drained` means that the last receive emptied the socket, so the kernel polls before it tries to read.
    Receive { socket: Descriptor, buffer: BytesMut, is_drained: bool },
    /// Sends all pieces in order; at most [`MAX_PIECES`].
    Send { socket: Descriptor, pieces: Vec<Bytes> },
    /// Fills an empty buffer with the `len` bytes at `at`, all of them.
    Read { file: Descriptor, at: u64, len: usize, buffer: BytesMut },
    /// Writes at most [`MAX_PIECES`] pieces contiguously. With `through`, they are on stable storage at completion
    /// (RWF_DSYNC, which the kernel turns into FUA on a block device).
    Write { file: Descriptor, at: u64, pieces: Vec<Bytes>, through: bool },
    /// fdatasync.
    Flush { file: Descriptor },
    /// Punches a hole into a file. Not for block devices, where the same call writes zeroes.
    Discard { file: Descriptor, at: u64, len: u64 },
    /// Waits until an eventfd is signalled.
    WaitEvent { event: Descriptor },
    /// Completes after this time.
    Timer { span: Duration },
}

impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Op::Accept { .. } => write!(f, "Accept"),
            Op::Receive { buffer, .. } => write!(f, "Receive({} bytes of room)", buffer.capacity() - buffer.len()),
            Op::Send { pieces, .. } => write!(f, "Send({} pieces)", pieces.len()),
            Op::Read { at, len, .. } => write!(f, "Read({len} bytes at {at})"),
            Op::Write { at, pieces, .. } => write!(f, "Write({} pieces at {at})", pieces.len()),
            Op::Flush { .. } => write!(f, "Flush"),
            Op::Discard { at, len, .. } => write!(f, "Discard({len} bytes at {at})"),
            Op::WaitEvent { .. } => write!(f, "WaitEvent"),
            Op::Timer { span } => write!(f, "Timer({span:?})"),
        }
    }
}

#[derive(Debug)]
pub enum Done {
    /// How many bytes were received, sent, read or written; 0 for all else.
    Bytes(usize),
    Accepted(OwnedFd),
}

/// The result of [`Ring::busy_poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollOutcome {
    /// An operation has completed.
    Found,
    /// No operation completed in time.
    Nothing,
    /// Other threads held the CPU for this long.
    Contended(Duration),
}

#[derive(Debug)]
pub struct Completion<T> {
    pub tag: T,
    pub op: Op,
    pub result: io::Result<Done>,
}

/// One place for an operation in flight. Reused, with its allocations.
struct Slot<T> {
    running: Option<(T, Op)>,
    /// Bytes done by earlier parts of the same operation.
    done: usize,
    /// When the kernel first answered this operation with EAGAIN or EINTR.
    interrupted_at: Option<Instant>,
    vectors: Vec<libc::iovec>,
    message: Box<libc::msghdr>,
    event: Box<u64>,
    span: Box<types::Timespec>,
}

impl<T> Slot<T> {
    fn new() -> Slot<T> {
        // SAFETY: msghdr consists of integers and pointers, for which zero is a value.
        // JUSTIFICATION: the structure has private padding on some targets and no constructor.
        let message = Box::new(unsafe { std::mem::zeroed() });
        let (event, span) = (Box::new(0), Box::default());
        Slot { running: None, done: 0, interrupted_at: None, vectors: Vec::new(), message, event, span }
    }

    /// Whether an operation that failed with this error is submitted again. Older kernels pass on the EAGAIN of a full
    /// device queue.
    fn should_resubmit(&mut self, op: &Op, errno: i32) -> bool {
        matches!(errno, libc::EAGAIN | libc::EINTR)
            && matches!(op, Op::Read { .. } | Op::Write { .. } | Op::Flush { .. } | Op::Discard { .. })
            && self.interrupted_at.get_or_insert_with(Instant::now).elapsed() < RESUBMIT_LIMIT
    }
}

pub struct Ring<T> {
    ring: IoUring,
    slots: Vec<Slot<T>>,
    free: Vec<usize>,
    /// Entries that wait for room in the submission queue.
    queued: VecDeque<squeue::Entry>,
    reaped: Vec<(u64, i32)>,
    in_flight: usize,
    /// Which of the faster modes the kernel took; for the log.
    mode: &'static str,
}

impl<T> fmt::Debug for Ring<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ring({}, {} in flight)", self.mode, self.in_flight)
    }
}

impl<T> Ring<T> {
    /// The ring belongs to the calling thread: no other may enter it.
    pub fn new() -> io::Result<Ring<T>> {
        let (ring, mode) = build()?;
        let (slots, free, queued, reaped) = (Vec::new(), Vec::new(), VecDeque::new(), Vec::new());
        Ok(Ring { ring, slots, free, queued, reaped, in_flight: 0, mode })
    }

    pub fn mode(&self) -> &'static str {
        self.mode
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Takes an operation; it starts with the next `enter`.
    pub fn submit(&mut self, tag: T, op: Op) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::new());
            self.slots.len() - 1
        });
        let slot = &mut self.slots[index];
        assert!(slot.running.is_none(), "a free slot has no operation");
        slot.running = Some((tag, op));
        slot.done = 0;
        slot.interrupted_at = None;
        self.in_flight += 1;
        self.queue(index);
    }

    /// Queues the submission entry for a slot's operation, or for its remainder.
    fn queue(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        let Some((_, op)) = &mut slot.running else { unreachable!("called for a slot in use") };
        let done = slot.done;
        let entry = match op {
            Op::Accept { listener } => opcode::Accept::new(fd(listener), std::ptr::null_mut(), std::ptr::null_mut())
                .flags(libc::SOCK_CLOEXEC)
                .build(),
            Op::Receive { socket, buffer, is_drained } => {
                let room = buffer.spare_capacity_mut();
                let priority = if *is_drained && self.mode != PLAIN { RECVSEND_POLL_FIRST } else { 0 };
                opcode::Recv::new(fd(socket), room.as_mut_ptr().cast(), length(room.len())).ioprio(priority).build()
            }
            Op::Send { socket, pieces } => {
                point_at(&mut slot.vectors, pieces, done);
                slot.message.msg_iov = slot.vectors.as_mut_ptr();
                slot.message.msg_iovlen = slot.vectors.len();
                let flags = libc::MSG_NOSIGNAL | libc::MSG_WAITALL;
                opcode::SendMsg::new(fd(socket), &*slot.message).flags(flags as u32).build()
            }
            Op::Read { file, at, len, buffer } => {
                assert!(buffer.len() == done && *len <= buffer.capacity(), "there is room for all of a read");
                let room = &mut buffer.spare_capacity_mut()[..*len - done];
                let start = room.as_mut_ptr().cast();
                opcode::Read::new(fd(file), start, length(room.len())).offset(*at + done as u64).build()
            }
            Op::Write { file, at, pieces, through } => {
                point_at(&mut slot.vectors, pieces, done);
                let count = length(slot.vectors.len());
                let flags = if *through { libc::RWF_DSYNC } else { 0 };
                opcode::Writev::new(fd(file), slot.vectors.as_ptr(), count)
                    .offset(*at + done as u64)
                    .rw_flags(flags)
                    .build()
            }
            Op::Flush { file } => opcode::Fsync::new(fd(file)).flags(types::FsyncFlags::DATASYNC).build(),
            Op::Discard { file, at, len } => {
                let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
                opcode::Fallocate::new(fd(file), *len).offset(*at).mode(mode).build()
            }
            Op::WaitEvent { event } => {
                let target: *mut u64 = &mut *slot.event;
                opcode::Read::new(fd(event), target.cast(), 8).build()
            }
            Op::Timer { span } => {
                *slot.span = types::Timespec::from(*span);
                opcode::Timeout::new(&*slot.span).build()
            }
        };
        // A worker thread of the kernel waits for room in the device's queue, where another non-blocking attempt would
        // fail again.
        let entry = if slot.interrupted_at.is_some() { entry.flags(squeue::Flags::ASYNC) } else { entry };
        self.queued.push_back(entry.user_data(index as u64));
    }

    /// Starts everything that was submitted, with one call to the kernel, and waits until `count` operations are done
    /// or `timeout` is over. `None` waits for as long as it takes.
    pub fn enter(&mut self, count: usize, timeout: Option<Duration>) -> io::Result<()> {
        loop {
            self.fill();
            let must_not_wait = !self.queued.is_empty() || !self.ring.completion().is_empty();
            let timeout = if must_not_wait { Some(Duration::ZERO) } else { timeout };
            let submitter = self.ring.submitter();
            let result = match timeout {
                None => submitter.submit_and_wait(count),
                Some(span) => {
                    let span = types::Timespec::from(span);
                    submitter.submit_with_args(count, &types::SubmitArgs::new().timespec(&span))
                }
            };
            match result {
                Ok(_) => {}
                Err(e) => match e.raw_os_error() {
                    // After a timeout, a signal or a full completion queue, the caller should check for completions.
                    Some(libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN) => return Ok(()),
                    _ => return Err(e),
                },
            }
            if self.queued.is_empty() {
                return Ok(());
            }
        }
    }

    /// Starts the submitted operations, and busy-polls for completions for up to `span`. It yields the CPU between
    /// polls, and stops if a yield takes longer than `yield_max`, since other threads then keep the CPU awake.
    pub fn busy_poll(&mut self, span: Duration, yield_max: Duration) -> io::Result<PollOutcome> {
        self.fill();
        self.start()?;
        let begin = Instant::now();
        let mut now = begin;
        loop {
            if self.is_work_left() {
                self.fill();
                self.start()?;
            }
            if !self.ring.completion().is_empty() {
                return Ok(PollOutcome::Found);
            }
            if now - begin >= span {
                return Ok(PollOutcome::Nothing);
            }
            std::thread::yield_now();
            let before = std::mem::replace(&mut now, Instant::now());
            if now - before > yield_max {
                return Ok(PollOutcome::Contended(now - before));
            }
        }
    }

    /// Hands what is in the submission queue to the kernel, and runs what the kernel left to be done on this thread.
    fn start(&self) -> io::Result<()> {
        match self.ring.submit() {
            Ok(_) => Ok(()),
            Err(e) => match e.raw_os_error() {
                // A signal came, or completions must be reaped first.
                Some(libc::EINTR | libc::EBUSY | libc::EAGAIN) => Ok(()),
                _ => Err(e),
            },
        }
    }

    /// Whether [`Ring::start`] has something to do. A plain ring's kernel does everything by itself.
    fn is_work_left(&mut self) -> bool {
        !self.queued.is_empty() || self.ring.submission().taskrun()
    }

    fn fill(&mut self) {
        let mut submission = self.ring.submission();
        while let Some(entry) = self.queued.front() {
            // SAFETY: the entry points into a slot that holds its memory and descriptor until the completion (G1, G2).
            // JUSTIFICATION: io_uring has no safe submission; see the header.
            if unsafe { submission.push(entry) }.is_err() {
                return;
            }
            self.queued.pop_front();
        }
    }

    /// Appends the completed operations to `out`.
    pub fn completions(&mut self, out: &mut Vec<Completion<T>>) {
        let mut reaped = std::mem::take(&mut self.reaped);
        reaped.extend(self.ring.completion().map(|entry| (entry.user_data(), entry.result())));
        for (index, result) in reaped.drain(..) {
            if index != NO_SLOT {
                self.on_completion(usize::try_from(index).expect("given by queue"), result, out);
            }
        }
        self.reaped = reaped;
    }

    fn on_completion(&mut self, index: usize, result: i32, out: &mut Vec<Completion<T>>) {
        let slot = &mut self.slots[index];
        let Some((tag, mut op)) = slot.running.take() else { unreachable!("a completion has its slot") };
        let is_time_over = matches!(op, Op::Timer { .. }) && result == -libc::ETIME;
        let result = match usize::try_from(if is_time_over { 0 } else { result }) {
            Err(_) if slot.should_resubmit(&op, -result) => {
                slot.running = Some((tag, op));
                self.queue(index);
                return;
            }
            Err(_) => Err(io::Error::from_raw_os_error(-result)),
            Ok(bytes) => {
                if let Op::Receive { buffer, .. } | Op::Read { buffer, .. } = &mut op {
                    let len = buffer.len() + bytes;
                    assert!(len <= buffer.capacity(), "the kernel was given this room");
                    // SAFETY: the kernel has written `bytes` bytes after the old length, within the capacity (asserted
                    // above).
                    // JUSTIFICATION: the safe way is to zero 256 KiB before each receive, which costs as much as the
                    // copy saved.
                    unsafe { buffer.set_len(len) };
                }
                slot.done += bytes;
                let wanted = match &op {
                    Op::Send { pieces, .. } | Op::Write { pieces, .. } => pieces.iter().map(Bytes::len).sum(),
                    Op::Read { len, .. } => *len,
                    _ => 0,
                };
                match (bytes, slot.done < wanted) {
                    (0, true) => Err(short(&op)),
                    (_, true) => {
                        slot.running = Some((tag, op));
                        self.queue(index);
                        return;
                    }
                    (_, false) => Ok(done(&op, slot.done)),
                }
            }
        };
        slot.vectors.clear();
        self.free.push(index);
        self.in_flight -= 1;
        out.push(Completion { tag, op, result });
    }

    /// Asks the kernel to end everything in flight; the completions come as always. Each operation is cancelled by
    /// itself, because IORING_ASYNC_CANCEL_ANY needs Linux 5.19.
    pub fn cancel_all(&mut self) {
        let running = self.slots.iter().enumerate().filter(|(_, slot)| slot.running.is_some());
        self.queued.extend(running.map(|(index, _)| opcode::AsyncCancel::new(index as u64).build().user_data(NO_SLOT)));
    }
}

impl<T> Drop for Ring<T> {
    fn drop(&mut self) {
        if self.in_flight > 0 {
            // G3: the kernel may still write to this memory.
            std::mem::forget(std::mem::take(&mut self.slots));
        }
    }
}

fn fd(descriptor: &Descriptor) -> types::Fd {
    types::Fd(descriptor.as_raw_fd())
}

fn length(len: usize) -> u32 {
    u32::try_from(len).expect("buffers and lists are far below 4 GiB")
}

/// Fills `vectors` with the pieces, less the first `done` bytes.
fn point_at(vectors: &mut Vec<libc::iovec>, pieces: &[Bytes], done: usize) {
    assert!(pieces.len() <= MAX_PIECES, "the kernel takes no more");
    vectors.clear();
    let mut skip = done;
    for piece in pieces {
        let rest = &piece[skip.min(piece.len())..];
        skip -= piece.len() - rest.len();
        if !rest.is_empty() {
            vectors.push(libc::iovec { iov_base: rest.as_ptr().cast_mut().cast(), iov_len: rest.len() });
        }
    }
}

fn done(op: &Op, result: usize) -> Done {
    match op {
        Op::Accept { .. } => {
            let raw = i32::try_from(result).expect("descriptors are i32");
            // SAFETY: the kernel has just created this descriptor, and it has no other owner.
            // JUSTIFICATION: io_uring returns descriptors as numbers.
            Done::Accepted(unsafe { OwnedFd::from_raw_fd(raw) })
        }
        Op::Receive { .. } | Op::Send { .. } | Op::Read { .. } | Op::Write { .. } => Done::Bytes(result),
        Op::Flush { .. } | Op::Discard { .. } | Op::WaitEvent { .. } | Op::Timer { .. } => Done::Bytes(0),
    }
}

/// The error for a transfer that made no progress.
fn short(op: &Op) -> io::Error {
    match op {
        Op::Read { .. } => io::ErrorKind::UnexpectedEof.into(),
        _ => io::ErrorKind::WriteZero.into(),
    }
}

/// The kernel's modes from the fastest to the plainest: `DEFER_TASKRUN` needs Linux 6.1, `COOP_TASKRUN` 5.19.
fn build() -> io::Result<(IoUring, &'static str)> {
    let mut refused = None;
    for mode in ["defer-taskrun", "coop-taskrun", PLAIN] {
        let mut builder = IoUring::builder();
        builder.setup_cqsize(COMPLETION_ENTRIES).setup_clamp();
        match mode {
            "defer-taskrun" => builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag(),
            "coop-taskrun" => builder.setup_coop_taskrun().setup_taskrun_flag(),
            _ => &mut builder,
        };
        match builder.build(SUBMISSION_ENTRIES) {
            Ok(ring) => return Ok((ring, mode)),
            Err(e) => refused = Some(e),
        }
    }
    Err(refused.expect("at least one mode was tried"))
}

#[cfg(test)]
mod tests;
