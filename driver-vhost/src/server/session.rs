//! One worker's use of a device: the data path, from a kick to the interrupt.
//!
//! S1: once the session is closed, neither the guest's memory nor the record of requests in flight is touched: they are the next one's.
//! S2: a turn does a bounded amount of work, and the queues come first in turn.

use super::flight::{Completion, Flight, Inbox, Pending};
use super::vring::{Running, Vring};
use crate::protocol::{Command, Config, HEADER_BYTES, RANGE_BYTES, Request, Serial, Status};
use crate::ring::{Chain, Ring, RingError};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions};
use bytes::Bytes;
use std::sync::Arc;
use std::task::Context;
use std::time::{Duration, Instant};

/// S2, in bytes to copy; a request counts for [`REQUEST_COST`] more, and a descriptor for [`DESCRIPTOR_COST`].
const TURN_COST: usize = 2 << 20;
const REQUEST_COST: usize = 8 << 10;
const DESCRIPTOR_COST: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Serving,
    /// Nothing more is taken; what is at the device is still returned, and then the connection goes to another server.
    Parking,
    /// The same, and then it is closed.
    Draining,
    Closed,
}

pub struct Session {
    pub device: Arc<dyn BlockDevice>,
    pub config: Config,
    /// By queue index. Those of other workers never run here.
    pub vrings: Vec<Vring>,
    pub flight: Flight,
    phase: Phase,
    serial: Serial,
    poll_timeout: Duration,
    /// The end of polling for queues that are active in this turn.
    polled_until: Option<Instant>,
    inbox: Arc<Inbox>,
    /// The inbox, as the device wants it.
    completions: Arc<dyn Completions>,
    collected: Vec<Completion>,
    first: usize,
    /// A guest can break and reset its queues as often as it likes; the log hears of the first time.
    has_told_of_fault: bool,
}

impl Session {
    pub fn new(device: Arc<dyn BlockDevice>, serial: Serial, poll_timeout: Duration) -> Session {
        let (info, inbox) = (device.info(), Arc::new(Inbox::default()));
        Session {
            device,
            config: Config {
                size: info.size,
                sector_size: info.sector_size,
                read_only: info.read_only,
                writeback: false,
            },
            vrings: Vec::new(),
            flight: Flight::default(),
            phase: Phase::Serving,
            serial,
            poll_timeout,
            polled_until: None,
            completions: inbox.clone(),
            inbox,
            collected: Vec::new(),
            first: 0,
            has_told_of_fault: false,
        }
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Phases are only left forwards.
    pub fn enter(&mut self, phase: Phase) {
        self.phase = self.phase.max(phase);
        if self.phase == Phase::Closed {
            self.vrings.clear();
        }
        self.wake();
    }

    pub fn running(&self) -> impl Iterator<Item = &Running> {
        self.vrings.iter().flat_map(|vring| &vring.running)
    }

    /// Whether the front end waits for a queue to stop.
    pub fn is_stopping(&self) -> bool {
        self.running().any(|running| running.is_stopping)
    }

    /// Asks for a turn.
    pub fn wake(&self) {
        self.inbox.wake();
    }

    /// Says whether another turn is due at once; else the task is woken when one is.
    pub fn turn(&mut self, cx: &mut Context<'_>) -> bool {
        self.inbox.attend();
        self.polled_until = (!self.poll_timeout.is_zero()).then(|| Instant::now() + self.poll_timeout);
        let (count, mut cost) = (self.vrings.len(), 0);
        self.first = (self.first + 1) % count.max(1);
        for queue in (self.first..count).chain(0..self.first) {
            let mut has_work = self.vrings[queue].poll_work(cx);
            while has_work && cost < TURN_COST && self.may_take() {
                match self.take(queue) {
                    Ok(0) => break,
                    Ok(more) => cost += more,
                    Err(error) => self.on_fault(queue, &error),
                }
                has_work = self.vrings[queue].has_work();
            }
        }
        let mut collected = std::mem::take(&mut self.collected);
        self.inbox.collect(&mut collected, cx.waker());
        for (tag, result) in collected.drain(..) {
            let pending = self.flight.remove(tag);
            if let Err(error) = self.on_completed(&pending, result) {
                self.on_fault(pending.queue, &error);
            }
        }
        self.collected = collected;
        for queue in 0..count {
            if let Err(error) = self.vrings[queue].interrupt_if_wanted() {
                self.on_fault(queue, &error);
            }
        }
        self.may_take() && self.vrings.iter().any(Vring::has_work)
    }

    fn may_take(&self) -> bool {
        self.phase == Phase::Serving && self.flight.has_room()
    }

    /// Begins the next request of a queue, and returns its cost. That is zero if the queue is empty.
    fn take(&mut self, queue: usize) -> Result<usize, RingError> {
        let Some(running) = &mut self.vrings[queue].running else { return Ok(0) };
        let Some(chain) = running.ring.take(running.polled_until.is_none())? else {
            running.has_more = false;
            return Ok(0);
        };
        running.polled_until = self.polled_until;
        let (ring, cost) = (&mut running.ring, REQUEST_COST + chain.descriptors * DESCRIPTOR_COST);
        let mut head = [0; HEADER_BYTES + RANGE_BYTES];
        let command = match chain.readable.read_into(ring.memory(), &mut head) {
            Ok(()) => {
                Request { head, readable: chain.readable.len(), writable: chain.writable.len() }.command(&self.config)
            }
            Err(_) => Command::Answer(Status::IoError),
        };
        let (op, bytes) = match command {
            Command::Read { offset, len } => (BlockOp::Read { offset, len }, len as usize),
            Command::Write { offset, len } => match chain.readable.copy(ring.memory(), HEADER_BYTES, len as usize) {
                Ok(data) => (BlockOp::Write { offset, data }, len as usize),
                Err(_) => return ring.give_back(&chain, Status::IoError, 0).map(|()| cost + len as usize),
            },
            Command::Flush => (BlockOp::Flush, 0),
            Command::Discard { offset, len } => (BlockOp::Discard { offset, len }, 0),
            Command::WriteZeroes { offset, len, keep_allocated } => {
                (BlockOp::WriteZeroes { offset, len, keep_allocated }, 0)
            }
            Command::Identify => {
                return answer_with(ring, &chain, &[Bytes::copy_from_slice(&self.serial.0)]).map(|()| cost);
            }
            Command::Answer(status) => return ring.give_back(&chain, status, 0).map(|()| cost),
        };
        let tag = self.flight.insert(Pending { queue, chain, bytes });
        self.device.submit(BlockRequest { tag, op }, &self.completions);
        Ok(cost + bytes)
    }

    fn on_completed(&mut self, pending: &Pending, result: Result<BlockReply, BlockError>) -> Result<(), RingError> {
        // S1. In any other phase a queue runs as long as it has something at the device.
        let Some(Vring { running: Some(running), .. }) = self.vrings.get_mut(pending.queue) else { return Ok(()) };
        running.polled_until = self.polled_until;
        let (ring, chain) = (&mut running.ring, &pending.chain);
        if matches!(result, Err(BlockError::ShuttingDown | BlockError::Fenced)) {
            // This device does nothing more. The front end connects again, and gets what there is by then.
            self.phase = Phase::Draining;
        }
        match result {
            Ok(BlockReply::Data(pieces)) => answer_with(ring, chain, &pieces),
            Ok(_) => ring.give_back(chain, Status::Ok, 0),
            // Left to the successor: a guest sees a restart as a pause.
            Err(BlockError::ShuttingDown) if ring.is_recorded() => Ok(()),
            Err(error) => {
                tracing::debug!(%error, "a vhost-user request failed");
                ring.give_back(chain, Status::IoError, 0)
            }
        }
    }

    fn on_fault(&mut self, queue: usize, error: &RingError) {
        if !std::mem::replace(&mut self.has_told_of_fault, true) {
            tracing::info!(queue, %error, "a guest's queue is not served until the guest resets its disk");
        }
        self.vrings[queue].give_up();
    }
}

fn answer_with(ring: &mut Ring, chain: &Chain, data: &[Bytes]) -> Result<(), RingError> {
    match ring.fill(chain, data) {
        Ok(filled) => ring.give_back(chain, Status::Ok, u32::try_from(filled).expect("a read is at most 32 MiB")),
        Err(_) => ring.give_back(chain, Status::IoError, 0),
    }
}
