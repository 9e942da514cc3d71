//! Thin provisioning: UNMAP, WRITE SAME and GET LBA STATUS, and the warning that space becomes scarce. What is given back reads as zeroes.

use super::limits::{PLENTY_PERCENT, SCARCE_PERCENT, UNMAP_BYTES_MAX, UNMAP_RANGES_MAX};
use super::sense::{Sense, SenseKey, code};
use super::task::{Event, Plan, Work, cut};
use super::transfer::failure;
use super::unit::{Call, Unit};
use super::{LogicalUnit, Progress, Response, Status};
use ashlar_types::{BlockOp, BlockReply, Extent};
use bytes::Bytes;

/// So much of a pattern goes to the device at a time.
const PATTERN_BYTES_MAX: u64 = 1 << 20;
/// What one GET LBA STATUS looks at, in bytes.
const STATUS_BYTES_MAX: u64 = 64 << 30;

impl LogicalUnit {
    /// So much of the space that the disk's blocks can take is free. Hosts are warned when it becomes scarce (SBC-4, 4.7.3.7).
    pub fn on_free_space(&self, percent: u8) {
        let mut state = self.unit.state();
        if state.is_scarce {
            state.is_scarce = percent <= PLENTY_PERCENT;
        } else if percent <= SCARCE_PERCENT {
            state.is_scarce = true;
            state.tell_others(None, code::THIN_PROVISIONING_SOFT_THRESHOLD_REACHED);
        }
    }
}

/// SBC-4, 5.35
pub(super) fn unmap(call: &Call<'_>) -> Result<Plan, Response> {
    call.writable()?;
    call.look(); // The ranges come later, with the data.
    match u32::from(call.cdb.u16(7)) {
        0 => Ok(Plan::done(Status::Good)),
        len => Ok(Plan::receiving(len, Unmap { len: len as usize, ranges: Vec::new() })),
    }
}

#[derive(Debug)]
struct Unmap {
    len: usize,
    /// In bytes, the first one last.
    ranges: Vec<(u64, u64)>,
}

impl Work for Unmap {
    fn on(&mut self, unit: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(data) if data.len() < self.len => return Progress::fail(Sense::too_short()),
            Event::Begin(data) => match ranges(&data[..self.len], unit.state().blocks, unit.block_bytes) {
                Ok(ranges) => self.ranges = ranges,
                Err(sense) => return Progress::fail(sense),
            },
            Event::Reply(Ok(_)) => {}
            Event::Reply(Err(error)) => return Progress::fail(failure(&error)),
            Event::Batch(_) | Event::Kept(_) | Event::Drained => unreachable!("it asks for none of them"),
        }
        match self.ranges.pop() {
            Some((offset, len)) => Progress::Device(BlockOp::Discard { offset, len }),
            None => Progress::good(),
        }
    }
}

/// The ranges of an UNMAP parameter list; neighbours become one.
fn ranges(list: &[u8], blocks: u64, block_bytes: u32) -> Result<Vec<(u64, u64)>, Sense> {
    let (header, descriptors) = list.split_at_checked(8).ok_or(Sense::too_short())?;
    let len = usize::from(u16::from_be_bytes([header[2], header[3]])).min(descriptors.len());
    let (mut ranges, mut total): (Vec<(u64, u64)>, u64) = (Vec::new(), 0);
    // One that isn't complete is to be ignored.
    for (number, descriptor) in (0u32..).zip(descriptors[..len].as_chunks::<16>().0) {
        let number_at =
            |at: usize, len: usize| descriptor[at..at + len].iter().fold(0, |n, byte| n << 8 | u64::from(*byte));
        let (lba, count) = (number_at(0, 8), number_at(8, 4));
        total += count;
        if number >= UNMAP_RANGES_MAX || total > u64::from(UNMAP_BYTES_MAX / block_bytes) {
            return Err(Sense::parameter(u16::try_from(8 + 16 * number).unwrap_or(u16::MAX)));
        }
        if lba.checked_add(count).is_none_or(|end| end > blocks) {
            return Err(Sense::new(SenseKey::IllegalRequest, code::LBA_OUT_OF_RANGE));
        }
        let (offset, len) = (lba * u64::from(block_bytes), count * u64::from(block_bytes));
        match ranges.last_mut() {
            _ if count == 0 => {}
            Some((last, last_len)) if *last + *last_len == offset => *last_len += len,
            _ => ranges.push((offset, len)),
        }
    }
    ranges.reverse();
    Ok(ranges)
}

/// WRITE SAME (10) and (16) (SBC-4, 5.52).
pub(super) fn write_same(call: &Call<'_>) -> Result<Plan, Response> {
    const UNMAP: u8 = 0x08;
    const NDOB: u8 = 0x01;
    call.writable()?;
    let ((lba, blocks), flags) = (call.cdb.blocks(), call.cdb.0[1]);
    let (offset, len) = call.range(lba, u64::from(blocks))?;
    if !(1..=UNMAP_BYTES_MAX / call.unit.block_bytes).contains(&blocks) {
        return Err(Sense::cdb(if call.cdb.0[0] == 0x41 { 7 } else { 10 }, 7).into());
    }
    let unmaps = flags & UNMAP != 0;
    // Old initiators send no block to be unmapped with; what could it say.
    let data_out = if flags & NDOB != 0 || unmaps && call.sent == 0 { 0 } else { call.unit.block_bytes };
    if call.sent != data_out {
        return Err(Sense::wrong_length().into());
    }
    let pattern_bytes = if data_out > 0 { len.min(PATTERN_BYTES_MAX) as u32 } else { 0 };
    let work = Same { offset, len, unmaps, data_out: data_out as usize, pattern: None };
    Ok(Plan::receiving(data_out, work).working_with(pattern_bytes))
}

#[derive(Debug)]
struct Same {
    /// The rest, in bytes.
    offset: u64,
    len: u64,
    unmaps: bool,
    data_out: usize,
    /// The block, so many times as go to the device at a time. `None`: zeroes.
    pattern: Option<Bytes>,
}

impl Work for Same {
    fn on(&mut self, _: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(block) if block.len() != self.data_out => return Progress::fail(Sense::wrong_length()),
            Event::Begin(block) if block.iter().all(|byte| *byte == 0) => {}
            Event::Begin(block) => {
                let times = self.len.min(PATTERN_BYTES_MAX) / block.len() as u64;
                self.pattern = Some(block.repeat(times as usize).into());
            }
            Event::Reply(Ok(_)) => {}
            Event::Reply(Err(error)) => return Progress::fail(failure(&error)),
            Event::Batch(_) | Event::Kept(_) | Event::Drained => unreachable!("it asks for none of them"),
        }
        if self.len == 0 {
            return Progress::good();
        }
        let offset = self.offset;
        let len = self.pattern.as_ref().map_or(self.len, |pattern| self.len.min(pattern.len() as u64));
        self.offset += len;
        self.len -= len;
        Progress::Device(match &self.pattern {
            Some(pattern) => BlockOp::Write { offset, data: pattern.slice(..len as usize) },
            None if self.unmaps => BlockOp::Discard { offset, len },
            // Written blocks are mapped ones.
            None => BlockOp::WriteZeroes { offset, len, keep_allocated: true },
        })
    }
}

/// SBC-4, 5.6
pub(super) fn get_lba_status(call: &Call<'_>) -> Result<Plan, Response> {
    let (lba, allocation) = (call.cdb.u64(2), call.cdb.u32(10));
    let (offset, _) = call.range(lba, 1)?;
    let size = call.unit.state().blocks * u64::from(call.unit.block_bytes);
    // At least one descriptor, even where it doesn't fit.
    let descriptors_max = (allocation.saturating_sub(8) / 16).clamp(1, 1024);
    let len = (size - offset).min(STATUS_BYTES_MAX);
    let data_in = allocation.min(8 + 16 * descriptors_max);
    Ok(Plan::sending(data_in, Provisioning { offset, len, descriptors_max: descriptors_max as usize, allocation }))
}

#[derive(Debug)]
struct Provisioning {
    offset: u64,
    len: u64,
    descriptors_max: usize,
    allocation: u32,
}

impl Work for Provisioning {
    fn on(&mut self, unit: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(_) => Progress::Device(BlockOp::Extents { offset: self.offset, len: self.len }),
            Event::Reply(Ok(BlockReply::Extents(extents))) => {
                let data = self.described(&extents, u64::from(unit.block_bytes));
                Progress::Done(Response::good(vec![cut(data, self.allocation)]))
            }
            Event::Reply(Err(error)) => Progress::fail(failure(&error)),
            _ => unreachable!("it asks for extents"),
        }
    }
}

impl Provisioning {
    /// Neighbours with the same provisioning status become one.
    fn described(&self, extents: &[Extent], block: u64) -> Vec<u8> {
        const DEALLOCATED: u8 = 1;
        let mut runs: Vec<(u64, bool)> = Vec::new();
        for extent in extents {
            let is_full = runs.len() == self.descriptors_max;
            match runs.last_mut() {
                Some((len, allocated)) if *allocated == extent.allocated => *len += extent.len,
                _ if is_full => break,
                _ => runs.push((extent.len, extent.allocated)),
            }
        }
        let mut data = (4 + 16 * runs.len() as u32).to_be_bytes().to_vec();
        data.extend_from_slice(&[0; 4]);
        let mut lba = self.offset / block;
        for (len, allocated) in runs {
            let blocks = u32::try_from(len / block).expect("no more than STATUS_BYTES_MAX");
            data.extend_from_slice(&lba.to_be_bytes());
            data.extend_from_slice(&blocks.to_be_bytes());
            data.extend_from_slice(&[if allocated { 0 } else { DEALLOCATED }, 0, 0, 0]);
            lba += u64::from(blocks);
        }
        data
    }
}
