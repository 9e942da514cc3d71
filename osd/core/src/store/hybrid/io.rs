//! The operations that a hybrid store sends to its two devices, and the results that its background tasks wait for.

use super::blocks_of;
use crate::format::hybrid::Medium;
use crate::format::{BlockAddr, Run, runs_of};
use crate::store::device::{IoClass, Purpose};
use crate::{DiskOp, DiskResult};
use bytes::Bytes;
use std::collections::VecDeque;

const READ_BLOCKS_MAX: usize = 256;
/// A transient read error must not become lost data.
pub(super) const READ_ATTEMPTS: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Task {
    Opening,
    Mover,
    Eraser,
}

/// What an operation is for. `first` is the index of its first block among those that the request or task reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Part {
    Read { request: u64, medium: Medium, first: usize },
    Entry { position: u64 },
    Bypass { request: u64 },
    BypassFlush,
    Copies(Run),
    TaskRead(TaskRead),
    TaskWrite(Task),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct TaskRead {
    task: Task,
    medium: Medium,
    first: usize,
    run: Run,
    attempt: u8,
}

#[derive(Debug, Default)]
pub(in crate::store) struct Io {
    /// For the devices' queues. An operation that needs no assembly keeps the purpose that the store gave it.
    pub started: Vec<(Medium, IoClass, Purpose, DiskOp)>,
    /// The store's operations whose parts have all completed.
    pub finished: VecDeque<(Purpose, DiskResult)>,
    outstanding: [usize; 3],
    blocks: [Vec<Bytes>; 3],
}

impl Io {
    pub(super) fn start(&mut self, medium: Medium, class: IoClass, part: Part, op: DiskOp) {
        if let Part::TaskRead(TaskRead { task, .. }) | Part::TaskWrite(task) = part {
            self.outstanding[task as usize] += 1;
        }
        self.started.push((medium, class, Purpose::Hybrid(part), op));
    }

    pub(super) fn outstanding(&self, task: Task) -> usize {
        self.outstanding[task as usize]
    }

    pub(super) fn read(&mut self, task: Task, medium: Medium, addrs: impl IntoIterator<Item = BlockAddr>) {
        let addrs: Vec<BlockAddr> = addrs.into_iter().collect();
        for run in addrs.chunks(READ_BLOCKS_MAX).flat_map(|addrs| runs_of(addrs.iter().copied())) {
            let first = self.blocks[task as usize].len();
            self.blocks[task as usize].resize(first + run.count as usize, Bytes::new());
            self.start_read(TaskRead { task, medium, first, run, attempt: 1 });
        }
    }

    fn start_read(&mut self, read: TaskRead) {
        self.start(read.medium, IoClass::Checkpoint, Part::TaskRead(read), read_of(read.run));
    }

    /// Takes the blocks that a task has read, in the order in which it asked. An unreadable one is empty.
    pub(super) fn take_blocks(&mut self, task: Task) -> Vec<Bytes> {
        std::mem::take(&mut self.blocks[task as usize])
    }

    pub(super) fn write(&mut self, task: Task, medium: Medium, op: DiskOp) {
        self.start(medium, IoClass::Checkpoint, Part::TaskWrite(task), op);
    }

    pub(super) fn flush(&mut self, task: Task, medium: Medium) {
        self.start(medium, IoClass::Log, Part::TaskWrite(task), DiskOp::Flush);
    }

    pub(super) fn on_written(&mut self, task: Task) {
        self.outstanding[task as usize] -= 1;
    }

    pub(super) fn on_read(&mut self, read: TaskRead, result: DiskResult) {
        let TaskRead { task, first, run, attempt, .. } = read;
        self.outstanding[task as usize] -= 1;
        if let Ok(bytes) = result {
            self.blocks[task as usize][first..].iter_mut().zip(blocks_of(&bytes)).for_each(|(to, block)| *to = block);
        } else if attempt < READ_ATTEMPTS {
            // One bad sector fails the whole read, and must not take its neighbours with it.
            for (first, run) in (first..).zip(run.blocks().map(Run::one)) {
                self.start_read(TaskRead { first, run, attempt: attempt + 1, ..read });
            }
        }
    }
}

pub(super) fn read_of(run: Run) -> DiskOp {
    DiskOp::Read { at: run.first.byte_offset(), len: run.bytes() as u32 }
}
