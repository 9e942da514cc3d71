//! Translates the kernel's requests and the device's errors.

use crate::queue::Descriptor;
use ashlar_types::{BlockError, BlockOp, SECTOR_BYTES};
use bytes::Bytes;
use libublk_rs_sys as sys;

/// Returns the operation and the length of its data, or an error number. `buffer` holds the data of a write.
pub fn operation(descriptor: &Descriptor, buffer: &[u8]) -> Result<(BlockOp, u32), i32> {
    let offset = descriptor.start_sector.checked_mul(SECTOR_BYTES.into()).ok_or(libc::EINVAL);
    let len = u64::from(descriptor.nr_sectors) * u64::from(SECTOR_BYTES);
    let data = usize::try_from(len).ok().and_then(|len| buffer.get(..len)).ok_or(libc::EINVAL);
    Ok(match descriptor.op_flags & 0xff {
        sys::UBLK_IO_OP_READ => {
            let len = data?.len() as u32;
            (BlockOp::Read { offset: offset?, len }, len)
        }
        sys::UBLK_IO_OP_WRITE => (BlockOp::Write { offset: offset?, data: Bytes::copy_from_slice(data?) }, len as u32),
        sys::UBLK_IO_OP_FLUSH => (BlockOp::Flush, 0),
        sys::UBLK_IO_OP_DISCARD => (BlockOp::Discard { offset: offset?, len }, 0),
        sys::UBLK_IO_OP_WRITE_ZEROES => {
            let keep_allocated = descriptor.op_flags & sys::UBLK_IO_F_NOUNMAP != 0;
            (BlockOp::WriteZeroes { offset: offset?, len, keep_allocated }, 0)
        }
        _ => return Err(libc::EOPNOTSUPP),
    })
}

/// `None` leaves the request to the next server, so that a restart is only a pause.
pub fn error_number(error: &BlockError) -> Option<i32> {
    match error {
        BlockError::ShuttingDown => None,
        BlockError::NoSpace => Some(libc::ENOSPC),
        _ => Some(libc::EIO),
    }
}
