//! The parameter list of EXTENDED COPY (LID1) (SPC-4, 5.17.7.1): which disks there are, and what is copied from where to where.

use super::Naa;
use super::sense::{Sense, SenseKey, code};

pub(super) const DISKS_MAX: usize = 8;
pub(super) const SEGMENTS_MAX: usize = 64;
/// Both lists of descriptors together.
pub(super) const LISTS_BYTES_MAX: usize = DISKS_MAX * DISK_BYTES + SEGMENTS_MAX * SEGMENT_BYTES;
/// Identification Descriptor CSCD descriptor
pub(super) const DISK_TYPE: u8 = 0xe4;
/// Block device to block device segment descriptor
pub(super) const SEGMENT_TYPE: u8 = 0x02;
pub(super) const HEADER_BYTES: usize = 16;

const DISK_BYTES: usize = 32;
const SEGMENT_BYTES: usize = 28;

/// A disk of the list (CSCD).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    /// The one that has the command.
    Here,
    There(Naa),
    /// A null device, what is no name of a disk, or none of the list at all.
    Nowhere,
}

/// In bytes; disks by their places in the list.
#[derive(Clone, Copy, Debug)]
pub(super) struct Segment {
    pub from: u16,
    pub to: u16,
    pub source: u64,
    pub destination: u64,
    pub len: u64,
}

#[derive(Debug, Default)]
pub(super) struct CopyList {
    /// Under which number the results are asked for.
    pub number: Option<u8>,
    /// Whether they are to be had after the end, too.
    pub is_held: bool,
    pub segments: Vec<Segment>,
    disks: Vec<Disk>,
}

impl CopyList {
    pub fn parse(list: &[u8], own: Naa, block_bytes: u32) -> Result<CopyList, Sense> {
        let (header, rest) = list.split_at_checked(HEADER_BYTES).ok_or(Sense::too_short())?;
        let field =
            |at: usize| u32::from_be_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]) as usize;
        let (disks_len, segments_len, inline_len) = (field(0) & 0xffff, field(8), field(12));
        let (number, is_held) = match header[1] >> 3 & 3 {
            0 => (Some(header[0]), true),
            2 => (Some(header[0]), false),
            3 if header[0] == 0 => (None, false),
            _ => return Err(Sense::parameter(1)),
        };
        if inline_len != 0 {
            return Err(Sense::parameter(12));
        }
        if segments_len > LISTS_BYTES_MAX || disks_len + segments_len > LISTS_BYTES_MAX.min(rest.len()) {
            return Err(Sense::too_short());
        }
        let (disks, segments) = rest[..disks_len + segments_len].split_at(disks_len);
        let disks = parse_disks(disks, own, block_bytes)?;
        let segments = parse_segments(segments, HEADER_BYTES + disks_len, block_bytes)?;
        Ok(CopyList { number, is_held, segments, disks })
    }

    pub fn disk(&self, place: u16) -> Disk {
        self.disks.get(usize::from(place)).copied().unwrap_or(Disk::Nowhere)
    }

    /// Where a disk is described in the list, if it is there.
    pub fn described_at(&self, place: u16) -> Option<u16> {
        let at = HEADER_BYTES + usize::from(place) * DISK_BYTES;
        (usize::from(place) < self.disks.len()).then_some(at as u16)
    }
}

fn refuse(code: u16) -> Sense {
    Sense::new(SenseKey::IllegalRequest, code)
}

/// SPC-4, 6.4.5
fn parse_disks(list: &[u8], own: Naa, block_bytes: u32) -> Result<Vec<Disk>, Sense> {
    const NUL: u8 = 0x20;
    if list.len() / DISK_BYTES > DISKS_MAX {
        return Err(refuse(code::TOO_MANY_TARGET_DESCRIPTORS));
    }
    let mut disks = Vec::new();
    for (number, descriptor) in list.chunks(DISK_BYTES).enumerate() {
        let wrong = |byte: usize| Sense::parameter((HEADER_BYTES + number * DISK_BYTES + byte) as u16);
        if descriptor[0] != DISK_TYPE {
            return Err(refuse(code::UNSUPPORTED_TARGET_DESCRIPTOR_TYPE));
        }
        let descriptor: &[u8; DISK_BYTES] = descriptor.try_into().map_err(|_| Sense::too_short())?;
        // The type of a disk. LU ID TYPE belongs to other descriptors.
        if descriptor[1] & 0x1f != 0 {
            return Err(wrong(1));
        }
        // DISK BLOCK LENGTH; 0: as it is.
        let block = &descriptor[29..];
        if block != [0; 3] && block != &block_bytes.to_be_bytes()[1..] {
            return Err(wrong(29));
        }
        // A binary designator of a logical unit, NAA, of 16 bytes.
        let is_naa = [descriptor[4] & 0x0f, descriptor[5] & 0x3f, descriptor[7]] == [1, 3, 16];
        let naa = Naa(descriptor[8..24].try_into().expect("16 bytes"));
        disks.push(match is_naa && descriptor[1] & NUL == 0 {
            true if naa == own => Disk::Here,
            true => Disk::There(naa),
            false => Disk::Nowhere,
        });
    }
    Ok(disks)
}

/// SPC-4, 6.4.6.4. `at`: where the list begins in the parameter list.
fn parse_segments(mut list: &[u8], mut at: usize, block_bytes: u32) -> Result<Vec<Segment>, Sense> {
    let mut segments = Vec::new();
    while let Some(kind) = list.first() {
        if *kind != SEGMENT_TYPE {
            return Err(refuse(code::UNSUPPORTED_SEGMENT_DESCRIPTOR_TYPE));
        }
        if segments.len() == SEGMENTS_MAX {
            return Err(refuse(code::TOO_MANY_SEGMENT_DESCRIPTORS));
        }
        let (descriptor, rest) = list.split_first_chunk::<SEGMENT_BYTES>().ok_or(Sense::too_short())?;
        if descriptor[2..4] != [0, 0x18] {
            return Err(Sense::parameter(at as u16 + 2));
        }
        let number =
            |at: usize, len: usize| descriptor[at..at + len].iter().fold(0, |n, byte| n << 8 | u64::from(*byte));
        let bytes = |blocks: u64| blocks.saturating_mul(u64::from(block_bytes));
        segments.push(Segment {
            from: number(4, 2) as u16,
            to: number(6, 2) as u16,
            source: bytes(number(12, 8)),
            destination: bytes(number(20, 8)),
            len: bytes(number(10, 2)),
        });
        list = rest;
        at += SEGMENT_BYTES;
    }
    Ok(segments)
}
