//! COMPARE AND WRITE, and ORWRITE, which is made of it: both atomic within a block of the store, whatever gateway they come through.

use super::limits::COMPARE_BLOCKS_MAX;
use super::sense::{Sense, SenseKey, code};
use super::task::{Event, Plan, Work};
use super::transfer::{data_of, failure, is_whole_blocks};
use super::unit::{Call, Unit};
use super::{Progress, Response, Status};
use ashlar_types::{BLOCK_BYTES, BlockError, BlockOp};
use bytes::Bytes;

/// What an ORWRITE has at the store at a time, in bytes.
const OR_BYTES: u32 = 64 * BLOCK_BYTES;

/// SBC-4, 5.3. The data-out are what is compared, then what is written.
pub(super) fn compare_and_write(call: &Call<'_>) -> Result<Plan, Response> {
    call.writable()?;
    let blocks = call.cdb.0[13];
    let (offset, len) = call.range(call.cdb.u64(2), u64::from(blocks))?;
    let len = len as u32;
    // Data for 256 blocks come with a count of 0.
    if blocks > COMPARE_BLOCKS_MAX || call.sent != 2 * len {
        return Err(Sense::cdb(13, 7).into());
    }
    if blocks == 0 {
        return Ok(Plan::done(Status::Good));
    }
    Ok(Plan::receiving(2 * len, CompareAndWrite { offset, len: len as usize }))
}

#[derive(Debug)]
struct CompareAndWrite {
    offset: u64,
    len: usize,
}

impl Work for CompareAndWrite {
    fn on(&mut self, _: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(data) if data.len() != 2 * self.len => Progress::fail(Sense::wrong_length()),
            Event::Begin(mut expected) => {
                let data = expected.split_off(self.len);
                Progress::Device(BlockOp::CompareAndWrite { offset: self.offset, expected, data })
            }
            Event::Reply(Ok(_)) => Progress::good(),
            Event::Reply(Err(BlockError::Differs { at })) => {
                let sense = Sense::new(SenseKey::Miscompare, code::MISCOMPARE_DURING_VERIFY);
                Progress::fail(Sense { information: Some(u64::from(at)), ..sense })
            }
            Event::Reply(Err(error)) => Progress::fail(failure(&error)),
            Event::Batch(_) | Event::Kept(_) | Event::Drained => unreachable!("it asks for none of them"),
        }
    }
}

/// ORWRITE (16) (SBC-4, 5.10): read, and replaced block by block of the store if nobody else was faster.
pub(super) fn or_write(call: &Call<'_>) -> Result<Plan, Response> {
    call.writable()?;
    let (offset, len) = call.transfer()?;
    // A piece as it was, and as it is to be.
    Ok(Plan::receiving(len, OrWrite { offset, data: Bytes::new() }).working_with(2 * len.min(OR_BYTES)))
}

#[derive(Debug)]
struct OrWrite {
    /// Where the rest begins.
    offset: u64,
    data: Bytes,
}

impl Work for OrWrite {
    fn on(&mut self, unit: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(data) if !is_whole_blocks(unit, &data) => return Progress::fail(Sense::wrong_length()),
            Event::Begin(data) => self.data = data,
            Event::Reply(Ok(reply)) => {
                let ops = self.missing(&data_of(reply).concat().into());
                if !ops.is_empty() {
                    return Progress::Batch { disk: None, ops };
                }
                self.advance();
            }
            Event::Batch(answers) => match answers.expect("of its own disk").into_iter().find_map(Result::err) {
                None => self.advance(),
                // Someone else was faster: what is missing still is found by reading it again.
                Some(BlockError::Differs { .. }) => {}
                Some(error) => return Progress::fail(failure(&error)),
            },
            Event::Reply(Err(error)) => return Progress::fail(failure(&error)),
            Event::Kept(_) | Event::Drained => unreachable!("it asks for neither"),
        }
        match self.piece() {
            0 => Progress::good(),
            len => Progress::Device(BlockOp::Read { offset: self.offset, len }),
        }
    }
}

impl OrWrite {
    /// How much of the rest is done at a time, in bytes: up to a multiple of [`OR_BYTES`], so that no block of the store lies in two pieces.
    fn piece(&self) -> u32 {
        let left = OR_BYTES - (self.offset % u64::from(OR_BYTES)) as u32;
        left.min(u32::try_from(self.data.len()).expect("no more than the transport was told"))
    }

    /// What sets the bits that a piece lacks. Asked for together, so that other commands come before all of it or after, as far as nobody else is at work there.
    fn missing(&self, old: &Bytes) -> Vec<BlockOp> {
        let block = u64::from(BLOCK_BYTES);
        let end = self.offset + old.len() as u64;
        let mut ops = Vec::new();
        let mut offset = self.offset;
        while offset < end {
            let next = (offset / block + 1) * block;
            let within = (offset - self.offset) as usize..(next.min(end) - self.offset) as usize;
            let expected = old.slice(within.clone());
            let data: Bytes = expected.iter().zip(&self.data[within]).map(|(old, new)| old | new).collect();
            if data != expected {
                ops.push(BlockOp::CompareAndWrite { offset, expected, data });
            }
            offset = next;
        }
        ops
    }

    fn advance(&mut self) {
        let len = self.piece();
        self.offset += u64::from(len);
        self.data = self.data.slice(len as usize..);
    }
}
