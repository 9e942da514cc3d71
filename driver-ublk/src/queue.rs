//! The kernel's queue of one device: its ring, its request descriptors and its buffers, behind a safe interface.
//!
//! Q1: a tag's descriptor and buffer belong to this process from its request until its commit, and else to the kernel.
//! Q2: the buffers are unmapped only after the kernel has aborted every tag. Closing the ring does not wait for that.
//! Q3: the kernel accepts commands only from the thread that fetched the first requests.
#![allow(unsafe_code)] // The kernel shares memory with this module, and with no other.

use bytes::Bytes;
use io_uring::{IoUring, opcode, types};
use libublk_rs_sys as sys;
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, mmap_anonymous, munmap};
use std::ffi::c_void;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::ptr::null_mut;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const BUFFERS_BYTES_MAX: usize = 256 << 20;

/// Fixed when a device is created, so a later version of the server has to accept it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueShape {
    pub depth: u16,
    pub buffer_bytes: u32,
}

pub type Descriptor = sys::ublksrv_io_desc;

/// What the server's loop needs of the kernel. Tests have a model of it.
pub trait Queue {
    /// The next request, and its tag.
    fn next(&mut self) -> io::Result<Option<(u16, Descriptor)>>;
    /// The buffer of a request that has not been committed.
    fn buffer(&mut self, tag: u16) -> &mut [u8];
    /// Completes a request at the next [`Queue::submit`]. `result` is a length, or a negated error number.
    fn commit(&mut self, tag: u16, result: i32);
    /// Returns whether the kernel has taken all commits.
    fn submit(&mut self) -> io::Result<bool>;
    /// Whether the device has been stopped.
    fn is_over(&self) -> bool;

    /// Returns false if the pieces do not make up exactly `length` bytes.
    fn fill(&mut self, tag: u16, length: usize, pieces: &[Bytes]) -> bool {
        let mut rest = &mut self.buffer(tag)[..length];
        for piece in pieces {
            let Some(target) = rest.split_off_mut(..piece.len()) else { return false };
            target.copy_from_slice(piece);
        }
        rest.is_empty()
    }
}

pub struct KernelQueue {
    ring: IoUring,
    device: OwnedFd,
    buffer_bytes: usize,
    buffers: *mut u8,
    /// Null until it is mapped.
    descriptors: *const Descriptor,
    /// By tag (Q1).
    is_ours: Vec<bool>,
    aborted: usize,
}

// SAFETY: the pointers lead to mappings that this value owns. Breaking Q3 only makes commands fail.
unsafe impl Send for KernelQueue {}

impl KernelQueue {
    /// Fetches the first requests on the calling thread.
    pub fn start(device: OwnedFd, shape: QueueShape) -> io::Result<KernelQueue> {
        let (depth, buffer_bytes) = (usize::from(shape.depth), shape.buffer_bytes as usize);
        if !(1..=BUFFERS_BYTES_MAX).contains(&depth.saturating_mul(buffer_bytes)) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("unsupported queue: {shape:?}")));
        }
        let ring = IoUring::builder().setup_coop_taskrun().build(shape.depth.into())?;
        let protection = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: a new mapping aliases nothing.
        let buffers = unsafe { mmap_anonymous(null_mut(), depth * buffer_bytes, protection, MapFlags::PRIVATE) }?;
        let (buffers, descriptors, is_ours) = (buffers.cast(), std::ptr::null(), vec![false; depth]);
        let mut queue = KernelQueue { ring, device, buffer_bytes, buffers, descriptors, is_ours, aborted: 0 };
        (0..shape.depth).for_each(|tag| queue.push(sys::UBLK_U_IO_FETCH_REQ, tag, 0));
        if !queue.submit()? {
            return Err(io::Error::other("the kernel did not take all commands"));
        }
        // This comes last: Linux 6.12 cannot resume a device whose server died between mapping and fetching.
        let (bytes, offset) = (queue.descriptors_bytes(), sys::UBLKSRV_CMD_BUF_OFFSET.into());
        // SAFETY: a new mapping aliases nothing.
        let mapped = unsafe { mmap(null_mut(), bytes, ProtFlags::READ, MapFlags::SHARED, &queue.device, offset) }?;
        queue.descriptors = mapped.cast();
        Ok(queue)
    }

    /// Readable when [`Queue::next`] has something.
    pub fn readiness(&self) -> io::Result<AsyncFd<OwnedFd>> {
        // SAFETY: the ring outlives the borrow, and the result owns its duplicate of the descriptor.
        unsafe {
            let ring = BorrowedFd::borrow_raw(self.ring.as_raw_fd()).try_clone_to_owned()?;
            Ok(AsyncFd::register_with_interest(ring, Interest::READABLE)?)
        }
    }

    fn descriptors_bytes(&self) -> usize {
        (self.is_ours.len() * size_of::<Descriptor>()).next_multiple_of(rustix::param::page_size())
    }

    fn buffer_at(&self, tag: u16) -> *mut u8 {
        self.buffers.wrapping_add(usize::from(tag) * self.buffer_bytes)
    }

    fn push(&mut self, operation: u32, tag: u16, result: i32) {
        // The fields of `ublksrv_io_cmd`, for queue 0.
        let mut command = [0; 16];
        command[2..4].copy_from_slice(&tag.to_ne_bytes());
        command[4..8].copy_from_slice(&result.to_ne_bytes());
        command[8..].copy_from_slice(&(self.buffer_at(tag).expose_provenance() as u64).to_ne_bytes());
        let entry = opcode::UringCmd16::new(types::Fd(self.device.as_raw_fd()), operation).cmd(command).build();
        // SAFETY: Q1 and Q2.
        unsafe { self.ring.submission().push(&entry.user_data(tag.into())) }.expect("each tag has one command");
    }
}

impl Queue for KernelQueue {
    fn next(&mut self) -> io::Result<Option<(u16, Descriptor)>> {
        loop {
            let Some(completion) = self.ring.completion().next() else { return Ok(None) };
            let tag = u16::try_from(completion.user_data()).expect("it is a tag");
            match completion.result() {
                0 => {
                    self.is_ours[usize::from(tag)] = true;
                    // SAFETY: the mapping has a descriptor for each tag, and this one is ours (Q1).
                    return Ok(Some((tag, unsafe { self.descriptors.add(tag.into()).read_volatile() })));
                }
                sys::UBLK_IO_RES_ABORT => self.aborted += 1,
                error => return Err(io::Error::from_raw_os_error(-error)),
            }
        }
    }

    fn buffer(&mut self, tag: u16) -> &mut [u8] {
        assert!(self.is_ours[usize::from(tag)], "Q1");
        // SAFETY: the buffer lies within the mapping, and is ours (Q1).
        unsafe { std::slice::from_raw_parts_mut(self.buffer_at(tag), self.buffer_bytes) }
    }

    fn commit(&mut self, tag: u16, result: i32) {
        assert!(std::mem::take(&mut self.is_ours[usize::from(tag)]), "Q1");
        self.push(sys::UBLK_U_IO_COMMIT_AND_FETCH_REQ, tag, result);
    }

    fn submit(&mut self) -> io::Result<bool> {
        if !self.ring.submission().is_empty()
            && let Err(error) = self.ring.submit()
            && !matches!(error.raw_os_error(), Some(libc::EINTR | libc::EAGAIN | libc::ENOMEM))
        {
            return Err(error);
        }
        Ok(self.ring.submission().is_empty())
    }

    fn is_over(&self) -> bool {
        self.aborted == self.is_ours.len()
    }
}

impl Drop for KernelQueue {
    fn drop(&mut self) {
        let (buffers, bytes) = (self.buffers.cast::<c_void>(), self.is_ours.len() * self.buffer_bytes);
        // SAFETY: nothing of this process refers to the mappings any more, and Q2 covers the kernel. A failure would
        // only leave memory mapped.
        unsafe {
            let _ =
                if self.is_over() { munmap(buffers, bytes) } else { madvise(buffers, bytes, Advice::LinuxDontNeed) };
            if !self.descriptors.is_null() {
                let _ = munmap(self.descriptors.cast_mut().cast(), self.descriptors_bytes());
            }
        }
    }
}
