//! VERIFY and WRITE AND VERIFY: blocks are read back, so that the store checks them, and compared if BYTCHK says so.

use super::sense::{Sense, SenseKey, code};
use super::task::{Event, Plan, Work};
use super::transfer::{data_of, failure, is_whole_blocks};
use super::unit::{Call, Unit};
use super::{Progress, Response};
use ashlar_types::{BlockOp, BlockReply};
use bytes::Bytes;

/// Read at a time, in bytes.
const PIECE_BYTES: u32 = 1 << 20;

#[derive(Debug)]
struct Verify {
    offset: u64,
    len: u32,
    is_written: bool,
    against: Against,
    data: Bytes,
    /// Bytes that were read back.
    done: u32,
}

/// BYTCHK
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Against {
    Nothing,
    /// As much as the range.
    Data,
    /// One block that stands for each.
    Block,
}

/// SBC-4, 5.36
pub(super) fn verify(call: &Call<'_>) -> Result<Plan, Response> {
    let (offset, len) = call.transfer()?;
    let (against, data_out) = match call.cdb.0[1] >> 1 & 3 {
        0 => (Against::Nothing, 0),
        1 => (Against::Data, len),
        3 => (Against::Block, len.min(call.unit.block_bytes)),
        _ => return Err(Sense::cdb(1, 2).into()),
    };
    let work = Verify { offset, len, is_written: false, against, data: Bytes::new(), done: 0 };
    Ok(Plan::receiving(data_out, work).working_with(len.min(PIECE_BYTES)))
}

/// SBC-4, 5.44
pub(super) fn write_and_verify(call: &Call<'_>) -> Result<Plan, Response> {
    call.writable()?;
    let (offset, len) = call.transfer()?;
    let against = match call.cdb.0[1] >> 1 & 3 {
        0 => Against::Nothing,
        1 => Against::Data,
        _ => return Err(Sense::cdb(1, 2).into()),
    };
    let work = Verify { offset, len, is_written: true, against, data: Bytes::new(), done: 0 };
    Ok(Plan::receiving(len, work).working_with(len.min(PIECE_BYTES)))
}

impl Work for Verify {
    fn on(&mut self, unit: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(data) => self.begin(unit, data),
            Event::Reply(Ok(BlockReply::Done)) => self.read_on(),
            Event::Reply(Ok(reply)) => match self.compare(&data_of(reply), unit.block_bytes) {
                Ok(()) => self.read_on(),
                Err(at) => {
                    let sense = Sense::new(SenseKey::Miscompare, code::MISCOMPARE_DURING_VERIFY);
                    Progress::fail(Sense { information: Some(at), ..sense })
                }
            },
            Event::Reply(Err(error)) => Progress::fail(failure(&error)),
            Event::Batch(_) | Event::Kept(_) | Event::Drained => unreachable!("it asks for none of them"),
        }
    }
}

impl Verify {
    fn begin(&mut self, unit: &Unit, data: Bytes) -> Progress {
        let is_one_block = data.len() == self.len.min(unit.block_bytes) as usize;
        if !is_whole_blocks(unit, &data) || self.against == Against::Block && !is_one_block {
            return Progress::fail(Sense::wrong_length());
        }
        if self.is_written || self.against == Against::Data {
            self.len = u32::try_from(data.len()).expect("no more than the transport was told");
        }
        self.data = data;
        if self.is_written && self.len > 0 {
            return Progress::Device(BlockOp::Write { offset: self.offset, data: self.data.clone() });
        }
        self.read_on()
    }

    fn read_on(&self) -> Progress {
        if self.done == self.len {
            return Progress::good();
        }
        let len = PIECE_BYTES.min(self.len - self.done);
        Progress::Device(BlockOp::Read { offset: self.offset + u64::from(self.done), len })
    }

    /// The error is where in the data-out the first difference is.
    fn compare(&mut self, pieces: &[Bytes], block_bytes: u32) -> Result<(), u64> {
        for piece in pieces {
            let mut rest = &piece[..];
            while !rest.is_empty() {
                // Block by block, as one may have to stand for each; pieces can end anywhere.
                let within = self.done % block_bytes;
                let (found, later) = rest.split_at(rest.len().min((block_bytes - within) as usize));
                let at = if self.against == Against::Block { within } else { self.done } as usize;
                if self.against != Against::Nothing {
                    let mut pairs = found.iter().zip(&self.data[at..at + found.len()]);
                    if let Some(place) = pairs.position(|(found, expected)| found != expected) {
                        return Err((at + place) as u64);
                    }
                }
                self.done += found.len() as u32;
                rest = later;
            }
        }
        Ok(())
    }
}
