//! The structures of a hybrid OSD: the labels that pair its devices, the headers in the write buffer, and the tags of
//! the cached pages (docs/internals/flash.md).

use super::codec::{Reader, check_zero, u64_at};
use super::superblock::{self, LOG_AT};
use super::{BlockAddr, FormatError, Identity, PAGE_BYTES, prefix};
use ashlar_types::{Crc, aligned_payload};
use bytes::{BufMut, Bytes, BytesMut};

pub const FLASH_MAGIC: u64 = u64::from_le_bytes(*b"ASHLflsh");
pub const ENTRY_MAGIC: u64 = u64::from_le_bytes(*b"ASHLbuff");
pub const TAGS_MAGIC: u64 = u64::from_le_bytes(*b"ASHLtags");
/// The disk's label poses as a newer superblock, so that older programs refuse the disk instead of calling it blank.
pub const LABEL_VERSION: u32 = 5;

/// The copies in one set.
pub const WAYS: usize = 256;
/// This many adjacent blocks belong to the same set, so that their copies can be adjacent too.
const STRIPE: u64 = 8;
/// A full index has a page for every 256 blocks. The rest is for directories, tables and uneven sets.
const BLOCKS_PER_COPY_MAX: u64 = 192;
const BUFFER_BLOCKS_MIN: u64 = 128;
/// The mover gains little from more than 4 GiB, and a mount after a crash may have to read all of it.
const BUFFER_BLOCKS_MAX: u64 = 1 << 20;
pub const ENTRY_BLOCKS_MAX: usize = 128;
const BLOCK: u64 = PAGE_BYTES as u64;
/// The labels have the offsets of superblocks, so that the same reads identify any device.
const LABEL_BLOCKS: u64 = LOG_AT / BLOCK;
const IS_PAGE: u64 = 1 << 63;

/// One of the two devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Medium {
    Disk,
    Flash,
}

impl std::fmt::Display for Medium {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if *self == Medium::Disk { "disk" } else { "cache device" })
    }
}

/// How the flash is divided: labels, the store's superblocks and log, the write buffer, tag pages and copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Geometry {
    pub disk_blocks: u64,
    /// The store's superblocks and log.
    pub fixed_blocks: u64,
    pub buffer_blocks: u64,
    pub sets: u64,
}

impl Geometry {
    /// Divides a device, unless it has fewer blocks than [`Geometry::flash_blocks_min`].
    pub fn new(disk_blocks: u64, fixed_blocks: u64, flash_blocks: u64) -> Option<Geometry> {
        if flash_blocks < Geometry::flash_blocks_min(disk_blocks, fixed_blocks) {
            return None;
        }
        let rest = flash_blocks - LABEL_BLOCKS - fixed_blocks;
        let buffer_blocks = (rest / 8).clamp(BUFFER_BLOCKS_MIN, BUFFER_BLOCKS_MAX);
        let sets = ((rest - buffer_blocks) / (WAYS as u64 + 1)).min(disk_blocks.div_ceil(WAYS as u64));
        Some(Geometry { disk_blocks, fixed_blocks, buffer_blocks, sets })
    }

    pub fn flash_blocks_min(disk_blocks: u64, fixed_blocks: u64) -> u64 {
        let copies = sets_min(disk_blocks) * (WAYS as u64 + 1);
        LABEL_BLOCKS + fixed_blocks + copies + copies.div_ceil(7).clamp(BUFFER_BLOCKS_MIN, BUFFER_BLOCKS_MAX)
    }

    /// Returns the flash offset of a store offset that is in a superblock or in the log.
    pub fn fixed(&self, at: u64) -> Option<u64> {
        (at < self.fixed_blocks * BLOCK).then(|| LOG_AT + at)
    }

    pub fn buffer(&self, position: u64) -> BlockAddr {
        BlockAddr(LABEL_BLOCKS + self.fixed_blocks + position % self.buffer_blocks)
    }

    pub fn tags(&self, set: usize) -> BlockAddr {
        BlockAddr(LABEL_BLOCKS + self.fixed_blocks + self.buffer_blocks + set as u64)
    }

    /// A slot is `set * WAYS + way`.
    pub fn copy(&self, slot: usize) -> BlockAddr {
        self.tags(self.sets as usize + slot)
    }

    pub fn flash_bytes(&self) -> u64 {
        self.copy(self.sets as usize * WAYS).byte_offset()
    }

    /// Returns the set of a block of the disk, and the key that identifies it there, which is never 0.
    pub fn set_and_key(&self, addr: BlockAddr) -> (usize, u16) {
        let stripe = addr.0 / STRIPE;
        let row = stripe / self.sets;
        (((stripe + self.rotation(row)) % self.sets) as usize, (row * STRIPE + addr.0 % STRIPE + 1) as u16)
    }

    /// The inverse of [`Geometry::set_and_key`].
    pub fn address(&self, set: usize, key: u16) -> BlockAddr {
        let (row, block) = (u64::from(key - 1) / STRIPE, u64::from(key - 1) % STRIPE);
        let column = (set as u64 + self.sets - self.rotation(row)) % self.sets;
        BlockAddr((row * self.sets + column) * STRIPE + block)
    }

    /// Keeps blocks at regular distances from sharing a set.
    fn rotation(&self, row: u64) -> u64 {
        (row.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % self.sets
    }

    fn is_valid(&self) -> bool {
        self.disk_blocks <= BlockAddr::MAX.0 + 1
            && (LABEL_BLOCKS..self.disk_blocks).contains(&self.fixed_blocks)
            && (BUFFER_BLOCKS_MIN..=BUFFER_BLOCKS_MAX).contains(&self.buffer_blocks)
            && (sets_min(self.disk_blocks)..=self.disk_blocks).contains(&self.sets)
    }
}

/// Besides holding the index, this many sets keep a key within 16 bits.
fn sets_min(disk_blocks: u64) -> u64 {
    disk_blocks.div_ceil(BLOCKS_PER_COPY_MAX * WAYS as u64)
}

/// Each device has two, of which the valid one with the higher sequence number counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    pub identity: Identity,
    pub medium: Medium,
    /// Drawn at random when the devices are paired. Guests cannot know it, so their data never passes for a header.
    pub pair: u64,
    /// Rises with every round of the mover, first on the disk.
    pub seq: u64,
    pub geometry: Geometry,
    /// The disk has everything before this position of the write buffer.
    pub tail: u64,
    /// The [`EntryHeader::mount`] of the entry before the tail.
    pub mount: u64,
}

impl Label {
    pub fn encode(&self) -> Bytes {
        let Geometry { disk_blocks, fixed_blocks, buffer_blocks, sets } = self.geometry;
        let page = begin(&[self.pair, self.seq, disk_blocks, fixed_blocks, buffer_blocks, sets, self.tail, self.mount]);
        let magic = if self.medium == Medium::Disk { superblock::MAGIC } else { FLASH_MAGIC };
        seal(page, magic, LABEL_VERSION, self.identity)
    }

    /// Accepts the label of any OSD, so that the caller can name a foreign device's owner.
    pub fn decode(page: &[u8]) -> Result<Label, FormatError> {
        let is_flash = page.starts_with(&FLASH_MAGIC.to_le_bytes());
        let (medium, magic) = if is_flash { (Medium::Flash, FLASH_MAGIC) } else { (Medium::Disk, superblock::MAGIC) };
        if prefix::open_up_to(page, magic, LABEL_VERSION)?.1 != LABEL_VERSION {
            return Err(FormatError::Invalid("a superblock instead of a label"));
        }
        let mut r = Reader::new(&page[prefix::PREFIX_BYTES..]);
        let (identity, pair, seq) = (prefix::owner(page)?, r.u64()?, r.u64()?);
        let geometry =
            Geometry { disk_blocks: r.u64()?, fixed_blocks: r.u64()?, buffer_blocks: r.u64()?, sets: r.u64()? };
        let (tail, mount) = (r.u64()?, r.u64()?);
        check_zero(r.rest())?;
        if !geometry.is_valid() || tail < geometry.buffer_blocks || seq.max(tail) > u64::MAX / 2 {
            return Err(FormatError::Invalid("a label with an impossible size or position"));
        }
        Ok(Label { identity, medium, pair, seq, geometry, tail, mount })
    }
}

/// A block in the write buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buffered {
    /// Its address on the disk.
    pub addr: BlockAddr,
    pub crc: Crc,
    /// Whether it is one of the store's own pages, as opposed to a volume's data.
    pub is_page: bool,
}

/// The first block of an entry of the write buffer. The listed blocks follow it, without wrapping around.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryHeader {
    pub position: u64,
    /// The labels' sequence number when the writing process had mounted. It never falls from one entry to the next,
    /// which exposes an entry that a power cut left beyond the end of the buffer.
    pub mount: u64,
    pub blocks: Vec<Buffered>,
}

impl EntryHeader {
    pub fn end(&self) -> u64 {
        self.position + 1 + self.blocks.len() as u64
    }

    /// Each block with its position.
    pub fn placed(&self) -> impl Iterator<Item = (u64, Buffered)> {
        (self.position + 1..).zip(self.blocks.iter().copied())
    }

    pub fn encode(&self, label: &Label) -> Bytes {
        let mut page = begin(&[label.pair, self.position, self.mount]);
        page.put_u32_le(self.blocks.len() as u32);
        for block in &self.blocks {
            page.put_u64_le(block.addr.0 | if block.is_page { IS_PAGE } else { 0 });
            page.put_u32_le(block.crc.0);
        }
        seal(page, ENTRY_MAGIC, 1, label.identity)
    }

    pub fn decode(page: &[u8], label: &Label, position: u64) -> Result<EntryHeader, FormatError> {
        let mut r = open(page, ENTRY_MAGIC, label, position)?;
        let mount = r.u64()?;
        let blocks = r.counted(12, |r| {
            let (addr, crc) = (r.u64()?, Crc(r.u32()?));
            Ok(Buffered { addr: BlockAddr(addr & !IS_PAGE), crc, is_page: addr & IS_PAGE != 0 })
        })?;
        check_zero(r.rest())?;
        let Geometry { fixed_blocks, disk_blocks, buffer_blocks, .. } = label.geometry;
        let wraps = position % buffer_blocks + blocks.len() as u64 >= buffer_blocks;
        if wraps || blocks.iter().any(|block| !(fixed_blocks..disk_blocks).contains(&block.addr.0)) {
            return Err(FormatError::Invalid("a buffered block outside the buffer or the disk"));
        }
        Ok(EntryHeader { position, mount, blocks })
    }
}

/// The key and the checksum of the page in each way of a set. A way without a page has the key 0.
pub type Tags = [(u16, Crc); WAYS];

pub fn encode_tags(tags: &Tags, label: &Label, set: usize) -> Bytes {
    let mut page = begin(&[label.pair, set as u64]);
    for (key, crc) in tags {
        page.put_u16_le(*key);
        page.put_u32_le(crc.0);
    }
    seal(page, TAGS_MAGIC, 1, label.identity)
}

pub fn decode_tags(page: &[u8], label: &Label, set: usize) -> Result<Tags, FormatError> {
    let mut r = open(page, TAGS_MAGIC, label, set as u64)?;
    let mut tags = [(0, Crc(0)); WAYS];
    for tag in &mut tags {
        *tag = (r.u16()?, Crc(r.u32()?));
        if tag.0 != 0 && label.geometry.address(set, tag.0).0 >= label.geometry.disk_blocks {
            return Err(FormatError::Invalid("a cached page outside the disk"));
        }
    }
    check_zero(r.rest())?;
    Ok(tags)
}

/// Whether a page of any kind matches its own checksum.
pub(crate) fn is_intact(page: &[u8]) -> bool {
    prefix::open_up_to(page, u64_at(page, 0), u32::MAX).is_ok()
}

fn begin(numbers: &[u64]) -> BytesMut {
    let mut page = aligned_payload(PAGE_BYTES);
    page.resize(prefix::PREFIX_BYTES, 0);
    numbers.iter().for_each(|number| page.put_u64_le(*number));
    page
}

fn seal(mut page: BytesMut, magic: u64, version: u32, identity: Identity) -> Bytes {
    page.resize(PAGE_BYTES, 0);
    prefix::seal_as(&mut page, magic, version, identity);
    page.freeze()
}

fn open<'a>(page: &'a [u8], magic: u64, label: &Label, place: u64) -> Result<Reader<'a>, FormatError> {
    prefix::open(page, magic, label.identity)?;
    let mut r = Reader::new(&page[prefix::PREFIX_BYTES..]);
    for (what, expected) in [("pair", label.pair), ("position", place)] {
        let found = r.u64()?;
        if found != expected {
            return Err(FormatError::Place { what, expected, found });
        }
    }
    Ok(r)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{ClusterId, OsdId};

    #[test]
    fn every_size_from_the_minimum_on_gives_each_block_its_own_key() {
        for disk in [700, 49_152, 49_153, 1_000_003, 1 << 32, 1 << 36] {
            let least = Geometry::flash_blocks_min(disk, 96);
            assert_eq!(Geometry::new(disk, 96, least - 1), None);
            for flash in (least..least + 20).chain([10 * least, 4 * disk]) {
                let geometry = Geometry::new(disk, 96, flash).expect("it is large enough");
                assert!(geometry.is_valid() && geometry.flash_bytes() <= flash * BLOCK, "{geometry:?}");
                for addr in (0..disk).step_by(disk as usize / 97).chain([disk - 1]).map(BlockAddr) {
                    let (set, key) = geometry.set_and_key(addr);
                    assert_eq!(geometry.address(set, key), addr);
                }
            }
        }
    }

    #[test]
    fn the_encodings_match_their_golden_file_and_decode_only_in_their_place() {
        let identity = Identity { cluster: ClusterId(0x1122), osd: OsdId(7) };
        let geometry = Geometry { disk_blocks: 100_000, fixed_blocks: 96, buffer_blocks: 512, sets: 11 };
        let label = Label { identity, medium: Medium::Disk, pair: 0xabcd, seq: 9, geometry, tail: 600, mount: 4 };
        let flash = Label { medium: Medium::Flash, ..label };
        let block = |addr, is_page| Buffered { addr: BlockAddr(addr), crc: Crc(0x55), is_page };
        let entry = EntryHeader { position: 600, mount: 8, blocks: vec![block(96, false), block(99_999, true)] };
        let mut tags = [(0, Crc(0)); WAYS];
        let (set, key) = geometry.set_and_key(BlockAddr(54_321));
        tags[1] = (key, Crc(0x66));
        let pages = [label.encode(), flash.encode(), entry.encode(&label), encode_tags(&tags, &label, set)];
        let hex = pages.each_ref().map(|page| page[..104].iter().map(|byte| format!("{byte:02x}")).collect::<String>());
        assert_eq!(hex.join("\n"), include_str!("../../golden/hybrid-v1.hex").trim_end());

        assert_eq!((Label::decode(&pages[0]), Label::decode(&pages[1])), (Ok(label), Ok(flash)));
        assert_eq!(EntryHeader::decode(&pages[2], &label, 600), Ok(entry));
        assert_eq!(decode_tags(&pages[3], &label, set), Ok(tags));
        assert!(EntryHeader::decode(&pages[2], &label, 600 + 512).is_err());
        assert!(decode_tags(&pages[3], &Label { pair: 1, ..label }, set).is_err());
    }
}
