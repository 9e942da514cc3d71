//! A queue as the front end sets it up ("Ring states"), with the descriptors by which the two sides wake each other.

use crate::ring::{Ring, RingError};
use ashlar_types::WakeGate;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::net::unix::pipe::Receiver;
use vm_memory::GuestAddress;

#[derive(Debug, Default)]
pub struct Vring {
    pub size: u16,
    /// Of the descriptor table, the available ring and the used one, in the front end's process.
    pub addresses: [u64; 3],
    /// The address under which the used ring is marked in the dirty log, if the front end asks for that.
    pub used_log_address: Option<GuestAddress>,
    pub base: u16,
    pub is_enabled: bool,
    pub call: Option<File>,
    pub error: Option<File>,
    pub running: Option<Running>,
}

#[derive(Debug)]
pub struct Running {
    pub ring: Ring,
    pub kick: Kick,
    /// The ring was not seen empty since the last kick.
    pub has_more: bool,
    /// While this is set, the guest may have been told not to kick.
    pub polled_until: Option<Instant>,
    /// The front end waits for what is in flight.
    pub is_stopping: bool,
    /// Nothing more is taken until the guest resets the device (2.1.2).
    pub is_broken: bool,
}

/// An eventfd. Tokio's pipe is its one way to wait for a descriptor without unsafe code.
#[derive(Debug)]
pub struct Kick {
    event: Receiver,
    /// A guest has a queue for each of its CPUs, and most are idle in any one turn.
    gate: WakeGate,
}

impl Kick {
    pub fn new(event: File) -> io::Result<Kick> {
        // A pipe, a socket or a pidfd stays readable for ever once its other end is gone. Only the name tells an eventfd from all of those.
        if std::fs::read_link(format!("/proc/self/fd/{}", event.as_raw_fd()))?.as_os_str() != "anon_inode:[eventfd]" {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "not an eventfd"));
        }
        Receiver::from_file_unchecked(event).map(|event| Kick { event, gate: WakeGate::default() })
    }

    /// Whether there was one since the last call. The counter is never read: each write to it is an edge, and 2^64 of them take centuries.
    fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        let mut is_kicked = false;
        while let Poll::Ready(Ok(())) = self.gate.poll(cx, |cx| self.event.poll_read_ready(cx)) {
            is_kicked = true;
            // Forgets the edge.
            let _ = self.event.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        }
        is_kicked
    }
}

impl AsFd for Kick {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }
}

impl Vring {
    /// Whether there may be a request to take. If not, a kick wakes the task.
    pub fn poll_work(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(running) = &mut self.running else { return false };
        running.has_more |= running.kick.poll(cx);
        // The next search that finds the ring empty enables kicks again.
        running.has_more |= running.polled_until.take_if(|until| *until <= Instant::now()).is_some();
        self.has_work()
    }

    pub fn has_work(&self) -> bool {
        match &self.running {
            None | Some(Running { is_broken: true, .. }) => false,
            // They count as taken, so they are finished like those at the device.
            Some(Running { is_stopping: true, ring, .. }) => ring.has_inherited(),
            Some(running) => self.is_enabled && (running.has_more || running.polled_until.is_some()),
        }
    }

    pub fn interrupt(&self) {
        signal(self.call.as_ref());
    }

    pub fn interrupt_if_wanted(&mut self) -> Result<(), RingError> {
        if let Some(running) = &mut self.running
            && running.ring.wants_interrupt()?
        {
            self.interrupt();
        }
        Ok(())
    }

    pub fn give_up(&mut self) {
        if let Some(running) = &mut self.running {
            running.is_broken = true;
            signal(self.error.as_ref());
        }
    }
}

fn signal(event: Option<&File>) {
    if let Some(mut event) = event {
        // If it is full, the signal is there already; if it is no eventfd, that is the front end's loss.
        let _ = event.write(&1u64.to_ne_bytes());
    }
}
