//! What a request asks for (5.2.6). Nothing of it is trusted: a [`Command`] lies inside the disk and within the limits.

use super::SECTOR_BYTES;
use super::config::{Config, DATA_BYTES_MAX, DISCARD_SECTORS_MAX, ZEROES_SECTORS_MAX};

/// `type`, `reserved`, `sector`.
pub const HEADER_BYTES: usize = 16;
/// `virtio_blk_discard_write_zeroes`: `sector`, `num_sectors`, `flags`.
pub const RANGE_BYTES: usize = 16;

const IN: u32 = 0;
const OUT: u32 = 1;
const FLUSH: u32 = 4;
const GET_ID: u32 = 8;
const DISCARD: u32 = 11;
const WRITE_ZEROES: u32 = 13;

const FLAG_UNMAP: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Ok = 0,
    IoError = 1,
    Unsupported = 2,
}

/// A request as it stands in the guest's buffers, however it is divided among them (2.7.4).
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// The beginning of what the device may read; zeroes behind its end.
    pub head: [u8; HEADER_BYTES + RANGE_BYTES],
    /// Bytes that the device may read, with the header.
    pub readable: u64,
    /// Bytes that it may write, without the status.
    pub writable: u64,
}

/// Offsets and lengths are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Read {
        offset: u64,
        len: u32,
    },
    Write {
        offset: u64,
        len: u32,
    },
    Flush,
    Discard {
        offset: u64,
        len: u64,
    },
    WriteZeroes {
        offset: u64,
        len: u64,
        keep_allocated: bool,
    },
    Identify,
    /// There is nothing to do but to answer this.
    Answer(Status),
}

impl Request {
    pub fn command(&self, disk: &Config) -> Command {
        self.check(disk).unwrap_or_else(Command::Answer)
    }

    fn check(&self, disk: &Config) -> Result<Command, Status> {
        let data = self.readable.checked_sub(HEADER_BYTES as u64).ok_or(Status::IoError)?;
        let (kind, sector) = (u32::from_le_bytes(self.field(0)), u64::from_le_bytes(self.field(8)));
        match kind {
            // 5.2.6.2.
            OUT | DISCARD | WRITE_ZEROES if disk.read_only => Err(Status::IoError),
            // Buffers of the wrong direction: success would claim a transfer that never was.
            IN if data != 0 => Err(Status::IoError),
            OUT if self.writable != 0 => Err(Status::IoError),
            IN => transfer(disk, sector, self.writable).map(|(offset, len)| Command::Read { offset, len }),
            OUT => transfer(disk, sector, data).map(|(offset, len)| Command::Write { offset, len }),
            FLUSH => Ok(Command::Flush),
            GET_ID => Ok(Command::Identify),
            // The configuration allows one range.
            DISCARD | WRITE_ZEROES if data > RANGE_BYTES as u64 => Err(Status::Unsupported),
            DISCARD | WRITE_ZEROES if data < RANGE_BYTES as u64 => Err(Status::IoError),
            DISCARD => {
                self.range(disk, 0, DISCARD_SECTORS_MAX).map(|(offset, len, _)| Command::Discard { offset, len })
            }
            WRITE_ZEROES => {
                let (offset, len, flags) = self.range(disk, FLAG_UNMAP, ZEROES_SECTORS_MAX)?;
                Ok(Command::WriteZeroes { offset, len, keep_allocated: flags & FLAG_UNMAP == 0 })
            }
            _ => Err(Status::Unsupported),
        }
    }

    /// Offset, length and flags.
    fn range(&self, disk: &Config, flags_known: u32, sectors_max: u32) -> Result<(u64, u64, u32), Status> {
        let sector = u64::from_le_bytes(self.field(HEADER_BYTES));
        let sectors = u32::from_le_bytes(self.field(HEADER_BYTES + 8));
        let flags = u32::from_le_bytes(self.field(HEADER_BYTES + 12));
        // 5.2.6.2, which also names `unmap` on a discard.
        if flags & !flags_known != 0 {
            return Err(Status::Unsupported);
        }
        if sectors > sectors_max {
            return Err(Status::IoError);
        }
        let len = u64::from(sectors) * SECTOR_BYTES;
        Ok((offset_of(disk, sector, len)?, len, flags))
    }

    fn field<const N: usize>(&self, at: usize) -> [u8; N] {
        std::array::from_fn(|index| self.head[at + index])
    }
}

fn transfer(disk: &Config, sector: u64, len: u64) -> Result<(u64, u32), Status> {
    match u32::try_from(len) {
        Ok(short) if short <= DATA_BYTES_MAX => Ok((offset_of(disk, sector, len)?, short)),
        _ => Err(Status::IoError),
    }
}

/// Of a range of whole logical blocks inside the disk. An empty one is done at once.
fn offset_of(disk: &Config, sector: u64, len: u64) -> Result<u64, Status> {
    let offset = sector.checked_mul(SECTOR_BYTES).ok_or(Status::IoError)?;
    match offset.checked_add(len) {
        _ if !disk.sector_size.divides(offset | len) => Err(Status::IoError),
        Some(end) if end <= disk.size && len == 0 => Err(Status::Ok),
        Some(end) if end <= disk.size => Ok(offset),
        _ => Err(Status::IoError),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::SectorSize;

    const DISK: Config =
        Config { size: 4 << 30, sector_size: SectorSize::Bytes512, read_only: false, writeback: false };
    const END: u64 = DISK.size / SECTOR_BYTES;
    const FAILS: Command = Command::Answer(Status::IoError);
    const UNSUPPORTED: Command = Command::Answer(Status::Unsupported);

    fn request(kind: u32, sector: u64, data: u64, writable: u64) -> Request {
        let mut head = [0; 32];
        head[..4].copy_from_slice(&kind.to_le_bytes());
        head[8..16].copy_from_slice(&sector.to_le_bytes());
        Request { head, readable: 16 + data, writable }
    }

    fn ranged(kind: u32, sector: u64, sectors: u32, flags: u32) -> Request {
        let mut request = request(kind, 0, 16, 0);
        request.head[16..24].copy_from_slice(&sector.to_le_bytes());
        request.head[24..28].copy_from_slice(&sectors.to_le_bytes());
        request.head[28..].copy_from_slice(&flags.to_le_bytes());
        request
    }

    #[test]
    fn transfers_are_whole_sectors_inside_the_disk_and_of_bounded_length() {
        let last = DISK.size - 512;
        for (request, command) in [
            (request(IN, END - 1, 0, 512), Command::Read { offset: last, len: 512 }),
            (request(OUT, 1, 32 << 20, 0), Command::Write { offset: 512, len: 32 << 20 }),
            (request(IN, END, 0, 0), Command::Answer(Status::Ok)),
            (request(IN, END - 1, 0, 1024), FAILS),
            (request(IN, 1 << 55, 0, 512), FAILS),
            (request(IN, u64::MAX / 512, 0, 512), FAILS),
            (request(IN, 0, 0, 513), FAILS),
            (request(IN, 0, 512, 0), FAILS),
            (request(OUT, 0, 0, 512), FAILS),
            (request(OUT, 0, (32 << 20) + 512, 0), FAILS),
            (request(IN, 0, 0, (1 << 32) + 512), FAILS),
            (Request { readable: 15, ..request(FLUSH, 0, 0, 0) }, FAILS),
            (request(14, 0, 16, 0), UNSUPPORTED),
        ] {
            assert_eq!(request.command(&DISK), command, "{request:?}");
        }
    }

    #[test]
    fn large_sectors_are_announced_and_requests_must_cover_whole_ones() {
        let disk = Config { sector_size: SectorSize::Bytes4096, ..DISK };
        assert_eq!(disk.read(0, 8), Some(END.to_le_bytes().to_vec()));
        assert_eq!(disk.read(20, 8), Some(vec![0, 0x10, 0, 0, 0, 0, 1, 0]));
        for (request, command) in [
            (request(IN, 8, 0, 4096), Command::Read { offset: 4096, len: 4096 }),
            (request(IN, 1, 0, 4096), FAILS),
            (request(OUT, 8, 512, 0), FAILS),
            (ranged(DISCARD, 8, 16, 0), Command::Discard { offset: 4096, len: 8192 }),
            (ranged(WRITE_ZEROES, 8, 3, 0), FAILS),
        ] {
            assert_eq!(request.command(&disk), command, "{request:?}");
        }
    }

    #[test]
    fn ranges_have_known_flags_and_come_one_at_a_time() {
        let zeroes = |keep_allocated| Command::WriteZeroes { offset: 1024, len: 1536, keep_allocated };
        for (request, command) in [
            (ranged(DISCARD, 2, 1 << 21, 0), Command::Discard { offset: 1024, len: 1 << 30 }),
            (ranged(WRITE_ZEROES, 2, 3, 0), zeroes(true)),
            (ranged(WRITE_ZEROES, 2, 3, 1), zeroes(false)),
            (ranged(DISCARD, 2, 3, 1), UNSUPPORTED),
            (ranged(WRITE_ZEROES, 2, 3, 2), UNSUPPORTED),
            (ranged(DISCARD, 0, (1 << 21) + 1, 0), FAILS),
            (ranged(WRITE_ZEROES, 0, (1 << 16) + 1, 0), FAILS),
            (ranged(DISCARD, END - 1, 2, 0), FAILS),
            (Request { readable: 48, ..ranged(DISCARD, 2, 3, 0) }, UNSUPPORTED),
            (Request { readable: 31, ..ranged(DISCARD, 2, 3, 0) }, FAILS),
        ] {
            assert_eq!(request.command(&DISK), command, "{request:?}");
        }
    }
}
