//! READ, WRITE and WRITE ATOMIC, and the commands about caches, which ask for nothing here: a write that has completed is durable.

use super::limits::{ATOMIC_BYTES, TRANSFER_BYTES_MAX};
use super::sense::{Sense, SenseKey, code};
use super::task::{Event, Plan, Work};
use super::unit::{Call, Unit};
use super::{Progress, Response, Status};
use ashlar_types::{BlockError, BlockOp, BlockReply};
use bytes::Bytes;

impl Call<'_> {
    /// Where the usual CDBs begin and how many bytes they mean, if one command may ask for so much.
    pub(super) fn transfer(&self) -> Result<(u64, u32), Sense> {
        let (lba, blocks) = self.cdb.blocks();
        let (offset, len) = self.range(lba, u64::from(blocks))?;
        match u32::try_from(len) {
            Ok(len) if len <= TRANSFER_BYTES_MAX => Ok((offset, len)),
            _ => Err(Sense::new(SenseKey::IllegalRequest, code::INVALID_FIELD_IN_CDB)),
        }
    }
}

pub(super) fn read(call: &Call<'_>) -> Result<Plan, Response> {
    let (offset, len) = call.transfer()?;
    Ok(Plan::sending(len, Read { offset, len }))
}

pub(super) fn write(call: &Call<'_>) -> Result<Plan, Response> {
    call.writable()?;
    let (offset, len) = call.transfer()?;
    Ok(Plan::receiving(len, Write { offset, whole: None }))
}

/// WRITE ATOMIC (16) (SBC-4, 5.48).
pub(super) fn write_atomic(call: &Call<'_>) -> Result<Plan, Response> {
    call.writable()?;
    let (lba, blocks) = (call.cdb.u64(2), u32::from(call.cdb.u16(12)));
    let (offset, len) = call.range(lba, u64::from(blocks))?;
    let atomic_blocks = ATOMIC_BYTES / call.unit.block_bytes;
    if blocks > atomic_blocks || !blocks.is_multiple_of(atomic_blocks) {
        return Err(Sense::cdb(12, 7).into());
    }
    if !lba.is_multiple_of(u64::from(atomic_blocks)) {
        return Err(Sense::cdb(2, 7).into());
    }
    let len = len as u32;
    Ok(Plan::receiving(len, Write { offset, whole: Some(len as usize) }))
}

#[derive(Debug)]
struct Read {
    offset: u64,
    len: u32,
}

impl Work for Read {
    fn on(&mut self, _: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(_) if self.len == 0 => Progress::good(),
            Event::Begin(_) => Progress::Device(BlockOp::Read { offset: self.offset, len: self.len }),
            Event::Reply(Ok(reply)) => Progress::Done(Response::good(data_of(reply))),
            Event::Reply(Err(error)) => Progress::fail(failure(&error)),
            Event::Batch(_) | Event::Kept(_) | Event::Drained => unreachable!("it asks for none of them"),
        }
    }
}

#[derive(Debug)]
struct Write {
    offset: u64,
    /// Of an atomic write: all that has to come.
    whole: Option<usize>,
}

impl Work for Write {
    fn on(&mut self, unit: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(data) if !is_whole_blocks(unit, &data) || self.whole.is_some_and(|len| len != data.len()) => {
                Progress::fail(Sense::wrong_length())
            }
            Event::Begin(data) if data.is_empty() => Progress::good(),
            Event::Begin(data) => Progress::Device(BlockOp::Write { offset: self.offset, data }),
            Event::Reply(Ok(_)) => Progress::good(),
            Event::Reply(Err(error)) => Progress::fail(failure(&error)),
            Event::Batch(_) | Event::Kept(_) | Event::Drained => unreachable!("it asks for none of them"),
        }
    }
}

/// An initiator may send less than its CDB says, and learns of it by the residual count. But no part of a block can be written.
pub(super) fn is_whole_blocks(unit: &Unit, data: &Bytes) -> bool {
    data.len().is_multiple_of(unit.block_bytes as usize)
}

pub(super) fn data_of(reply: BlockReply) -> Vec<Bytes> {
    match reply {
        BlockReply::Data(pieces) => pieces,
        _ => unreachable!("a device answers a read with data"),
    }
}

/// The device's refusals in SCSI's words.
pub(super) fn failure(error: &BlockError) -> Sense {
    let (key, code) = match error {
        BlockError::NoSpace => (SenseKey::DataProtect, code::SPACE_ALLOCATION_FAILED_WRITE_PROTECT),
        BlockError::ReadOnly => (SenseKey::DataProtect, code::WRITE_PROTECTED),
        BlockError::OutOfRange => (SenseKey::IllegalRequest, code::LBA_OUT_OF_RANGE),
        BlockError::Medium { .. } | BlockError::OutcomeUnknown => (SenseKey::MediumError, code::UNRECOVERED_READ_ERROR),
        BlockError::Written | BlockError::Differs { .. } => (SenseKey::Miscompare, code::MISCOMPARE_DURING_VERIFY),
        BlockError::Fenced | BlockError::ShuttingDown => (SenseKey::NotReady, code::LOGICAL_UNIT_NOT_READY),
    };
    Sense::new(key, code)
}

/// PRE-FETCH (10) and (16): GOOD instead of CONDITION MET says that there is no cache that could hold the blocks (SBC-4, 5.13).
pub(super) fn pre_fetch(call: &Call<'_>) -> Result<Plan, Response> {
    let (lba, blocks) = call.cdb.blocks();
    call.range(lba, u64::from(blocks))?;
    Ok(Plan::done(Status::Good))
}

/// SYNCHRONIZE CACHE (10) and (16): of all blocks, whatever the range.
pub(super) fn synchronize_cache(call: &Call<'_>) -> Result<Plan, Response> {
    let (lba, blocks) = call.cdb.blocks();
    call.range(lba, u64::from(blocks))?;
    Ok(Plan::receiving(0, Flush))
}

#[derive(Debug)]
struct Flush;

impl Work for Flush {
    fn on(&mut self, _: &Unit, event: Event) -> Progress {
        match event {
            Event::Begin(_) => Progress::Device(BlockOp::Flush),
            Event::Reply(Ok(_)) => Progress::good(),
            Event::Reply(Err(error)) => Progress::fail(failure(&error)),
            Event::Batch(_) | Event::Kept(_) | Event::Drained => unreachable!("it asks for none of them"),
        }
    }
}

/// START STOP UNIT: a disk that others use too is always started, and can't be stopped.
pub(super) fn start_stop(call: &Call<'_>) -> Result<Plan, Response> {
    if call.cdb.0[4] & 1 == 0 {
        return Err(Sense::cdb(4, 0).into());
    }
    Ok(Plan::done(Status::Good))
}
