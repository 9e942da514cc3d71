//! Translates the commands that read and write blocks into requests to the device, and their results into replies.

use super::command::{Command, Fields, Reply, Request};
use super::connect::HostId;
use super::spec::nvm::{COMPARE, DATASET_MANAGEMENT, FLUSH, READ, WRITE, WRITE_ZEROES};
use super::spec::{NSID, NSID_ALL, Status};
use super::state::SubsystemState;
use ashlar_types::{BLOCK_BYTES, BlockError, BlockOp, BlockReply};

const RANGE_BYTES: usize = 16;
const DSM_DEALLOCATE: u32 = 1 << 2;
const ZEROES_DEALLOCATE: u32 = 1 << 25;

/// Returns the request's next operation, or `None` if it is done.
pub fn operation(request: &mut Request, host: HostId, state: &SubsystemState) -> Result<Option<BlockOp>, Status> {
    let command = &request.command;
    let is_write = match (command.opcode(), &request.fused) {
        (READ | COMPARE, None) => false,
        (FLUSH | WRITE | WRITE_ZEROES | DATASET_MANAGEMENT, None) => true,
        (COMPARE, Some(second)) if second.opcode() == WRITE => true,
        (_, Some(_)) => return Err(Status::INVALID_FIELD),
        _ => return Err(Status::INVALID_OPCODE),
    };
    if request.commands().any(|it| it.nsid() != NSID && (it.opcode(), it.nsid()) != (FLUSH, NSID_ALL)) {
        return Err(Status::INVALID_NAMESPACE);
    }
    if !state.reservations.permits(host, is_write) {
        return Err(Status::RESERVATION_CONFLICT);
    }
    match command.opcode() {
        FLUSH => return Ok(Some(BlockOp::Flush)),
        _ if is_write && state.is_read_only => return Err(Status::WRITE_PROTECTED),
        DATASET_MANAGEMENT => return next_discard(request, state),
        _ => {}
    }
    let (offset, len) = blocks(command, state)?;
    Ok(Some(match (command.opcode(), &request.fused) {
        (_, Some(write)) if blocks(write, state)? != (offset, len) => return Err(Status::INVALID_FIELD),
        (_, Some(_)) if offset % u64::from(BLOCK_BYTES) + len > u64::from(BLOCK_BYTES) => {
            return Err(Status::ATOMIC_WRITE_UNIT_EXCEEDED);
        }
        (_, Some(write)) => {
            BlockOp::CompareAndWrite { offset, expected: command.data.clone(), data: write.data.clone() }
        }
        (WRITE, _) => BlockOp::Write { offset, data: command.data.clone() },
        (WRITE_ZEROES, _) => {
            BlockOp::WriteZeroes { offset, len, keep_allocated: command.dword(12) & ZEROES_DEALLOCATE == 0 }
        }
        _ => BlockOp::Read { offset, len: len as u32 },
    }))
}

fn blocks(command: &Command, state: &SubsystemState) -> Result<(u64, u64), Status> {
    let (offset, len) = byte_range(command.entry.u64_at(40), u32::from(command.entry.u16_at(48)) + 1, state)?;
    command.expect_bytes(if command.opcode() == WRITE_ZEROES { 0 } else { len })?;
    Ok((offset, len))
}

fn byte_range(lba: u64, count: u32, state: &SubsystemState) -> Result<(u64, u64), Status> {
    let sector = u64::from(state.sector_size.bytes());
    match lba.saturating_add(count.into()) <= state.size / sector {
        true => Ok((lba * sector, u64::from(count) * sector)),
        false => Err(Status::LBA_OUT_OF_RANGE),
    }
}

/// The ranges go to the device one at a time, so that one command cannot fill its queue.
fn next_discard(request: &mut Request, state: &SubsystemState) -> Result<Option<BlockOp>, Status> {
    let command = &request.command;
    let list = command.data.get(..RANGE_BYTES * (usize::from(command.entry[40]) + 1));
    let ranges = list.ok_or(Status::SGL_LENGTH_INVALID)?.chunks(RANGE_BYTES);
    if command.dword(11) & DSM_DEALLOCATE == 0 {
        // The other attributes are only hints.
        return Ok(None);
    }
    let ranges = ranges.map(|range| byte_range(range.u64_at(8), range.u32_at(4), state));
    if request.step == 0 {
        ranges.clone().try_for_each(|range| range.map(drop))?;
    }
    for range in ranges.skip(request.step) {
        match range? {
            (_, 0) => request.step += 1,
            (offset, len) => return Ok(Some(BlockOp::Discard { offset, len })),
        }
    }
    Ok(None)
}

pub fn reply(request: &Request, result: Result<BlockReply, BlockError>) -> Reply {
    let command = &request.command;
    let is_read = matches!(command.opcode(), READ | COMPARE) && request.fused.is_none();
    let status = match result {
        Ok(BlockReply::Data(data)) if command.opcode() == READ => return Reply { data, ..Status::SUCCESS.into() },
        Ok(BlockReply::Data(data)) => {
            let rest = data.iter().try_fold(&command.data[..], |rest, piece| rest.strip_prefix(&piece[..]));
            rest.map_or(Status::COMPARE_FAILURE, |_| Status::SUCCESS)
        }
        Ok(_) => Status::SUCCESS,
        Err(BlockError::Differs { .. }) => Status::COMPARE_FAILURE,
        Err(BlockError::NoSpace) => Status::CAPACITY_EXCEEDED,
        Err(BlockError::ReadOnly) => Status::WRITE_PROTECTED,
        Err(BlockError::OutOfRange) => Status::LBA_OUT_OF_RANGE,
        Err(BlockError::Medium { .. }) if is_read => Status::UNRECOVERED_READ_ERROR,
        Err(BlockError::Medium { .. } | BlockError::OutcomeUnknown) => Status::WRITE_FAULT,
        Err(BlockError::Written | BlockError::Fenced | BlockError::ShuttingDown) => Status::INTERNAL_ERROR,
    };
    status.into()
}
