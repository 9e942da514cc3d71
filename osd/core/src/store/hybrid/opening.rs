//! Opens a pair of devices before the store mounts: checks that they belong together, finds the entries of the write
//! buffer, and loads the tags. It writes nothing.

use super::copies::Copies;
use super::io::Task;
use super::mover::ROUNDS_TO_DIVERGE;
use super::{BLOCK, Hybrid};
use crate::format::hybrid::{ENTRY_BLOCKS_MAX, EntryHeader, LABEL_VERSION, Label, Medium, decode_tags};
use crate::format::superblock::{LOG_AT, SLOTS, Superblock};
use crate::format::{BlockAddr, FormatError, Identity};
use crate::store::api::{PairError, StoreError};
use bytes::Bytes;

/// The buffer ends where this many blocks have no header. A damaged header therefore costs only its own entry, whose
/// blocks then fail their checksums.
const GAP_MAX: u64 = 8 * ENTRY_BLOCKS_MAX as u64;
const TAG_PAGES_PER_STEP: usize = 2048;

/// The reads that are in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opening {
    New {
        disk_bytes: u64,
    },
    Labels {
        disk_bytes: u64,
    },
    Buffer {
        from: u64,
        /// The position after the last unreadable block, which may have been a header.
        unreadable_end: u64,
    },
    Tags {
        from: usize,
    },
    /// The last process may have left writes in the devices' volatile caches.
    Flushing,
}

impl Hybrid {
    /// Whether [`Hybrid::locate`] works.
    pub(in crate::store) fn has_found_entries(&self) -> bool {
        matches!(self.opening, None | Some(Opening::Tags { .. } | Opening::Flushing))
    }

    pub(super) fn advance_opening(&mut self) -> Result<(), StoreError> {
        while let Some(step) = self.opening.filter(|_| self.io.outstanding(Task::Opening) == 0) {
            let blocks = self.io.take_blocks(Task::Opening);
            self.opening = match step {
                Opening::New { disk_bytes } => {
                    for (medium, bytes) in [(Medium::Disk, disk_bytes), (Medium::Flash, self.flash.capacity)] {
                        if bytes < LOG_AT {
                            return Err(PairError::Blank(medium).into());
                        }
                        self.io.read(Task::Opening, medium, SLOTS.map(|at| BlockAddr(at / BLOCK)));
                    }
                    Some(Opening::Labels { disk_bytes })
                }
                Opening::Labels { disk_bytes } => {
                    self.on_labels(&blocks[..2], &blocks[2..], disk_bytes)?;
                    Some(Opening::Buffer { from: self.label.tail, unreadable_end: 0 })
                }
                Opening::Buffer { from, unreadable_end } => Some(self.on_buffer(from, unreadable_end, &blocks)),
                Opening::Tags { from } => Some(self.on_tags(from, &blocks)),
                Opening::Flushing => None,
            };
        }
        Ok(())
    }

    fn on_labels(&mut self, on_disk: &[Bytes], on_flash: &[Bytes], disk_bytes: u64) -> Result<(), StoreError> {
        let (disk_slot, disk) = own_label(on_disk, Medium::Disk, self.label.identity)?;
        let (flash_slot, flash) = own_label(on_flash, Medium::Flash, self.label.identity)?;
        if (disk.pair, disk.geometry) != (flash.pair, flash.geometry) {
            return Err(PairError::OtherPairing.into());
        }
        // The disk's slots are written in turn, so a damaged one may have had the newer label.
        let newest_possible = disk.seq + u64::from(Label::decode(&on_disk[1 - disk_slot]).is_err());
        if newest_possible < flash.seq {
            return Err(PairError::Older(Medium::Disk).into());
        }
        if disk.seq >= flash.seq + ROUNDS_TO_DIVERGE {
            return Err(PairError::Older(Medium::Flash).into());
        }
        if disk_bytes < flash.geometry.disk_blocks * BLOCK {
            return Err(StoreError::TooSmall { have: disk_bytes, need: flash.geometry.disk_blocks * BLOCK });
        }
        if self.flash.capacity < flash.geometry.flash_bytes() {
            return Err(PairError::TooSmall { have: self.flash.capacity, need: flash.geometry.flash_bytes() }.into());
        }
        (self.label, self.copies) = (flash, Copies::new(flash.geometry));
        (self.buffer.head, self.buffer.mount) = (flash.tail, flash.seq + ROUNDS_TO_DIVERGE);
        self.mover.label_slots = [disk_slot, flash_slot];
        Ok(())
    }

    fn on_buffer(&mut self, from: u64, mut unreadable_end: u64, blocks: &[Bytes]) -> Opening {
        for (position, block) in (from..).zip(blocks) {
            if block.is_empty() {
                unreadable_end = position + 1;
                self.stats.damaged_blocks += 1;
            }
            let mount = self.buffer.entries.back().map_or(self.label.mount, |entry| entry.mount);
            if position >= self.buffer.head
                && let Ok(entry) = EntryHeader::decode(block, &self.label, position)
                && entry.mount >= mount
            {
                self.buffer.append(entry);
            }
        }
        let (from, geometry) = (from + blocks.len() as u64, self.label.geometry);
        let end = (self.buffer.head.max(unreadable_end) + GAP_MAX).min(self.label.tail + geometry.buffer_blocks);
        self.io.read(Task::Opening, Medium::Flash, (from..end).map(|position| geometry.buffer(position)));
        if from < end { Opening::Buffer { from, unreadable_end } } else { Opening::Tags { from: 0 } }
    }

    fn on_tags(&mut self, from: usize, pages: &[Bytes]) -> Opening {
        for (set, page) in (from..).zip(pages) {
            match decode_tags(page, &self.label, set) {
                Ok(tags) => self.copies.load(set, &tags),
                // HY4: a later mount may be able to read it, when it is out of date.
                Err(_) => _ = self.copies.unsaved.insert(set),
            }
        }
        let (from, geometry) = (from + pages.len(), self.label.geometry);
        if from < geometry.sets as usize {
            let sets = (from..geometry.sets as usize).take(TAG_PAGES_PER_STEP);
            self.io.read(Task::Opening, Medium::Flash, sets.map(|set| geometry.tags(set)));
            return Opening::Tags { from };
        }
        self.buffer.entries.iter().flat_map(|entry| &entry.blocks).for_each(|block| self.copies.remove(block.addr));
        self.io.flush(Task::Opening, Medium::Disk);
        self.io.flush(Task::Opening, Medium::Flash);
        Opening::Flushing
    }
}

/// Returns the newest label in a device's two slots, with the number of its slot.
pub(in crate::store) fn newest_label(slots: &[Bytes]) -> Option<(usize, Label)> {
    let labels = slots.iter().enumerate().filter_map(|(slot, page)| Some((slot, Label::decode(page).ok()?)));
    labels.max_by_key(|(_, label)| label.seq)
}

fn own_label(slots: &[Bytes], medium: Medium, identity: Identity) -> Result<(usize, Label), StoreError> {
    for page in slots {
        if let Err(FormatError::Version { found }) = Label::decode(page) {
            return Err(StoreError::UnknownVersion { found, known: LABEL_VERSION });
        }
    }
    let label = newest_label(slots);
    let plain = slots.iter().find_map(|page| Superblock::decode(page).ok());
    let found = label.map(|(_, label)| (label.identity, label.medium));
    let error = match found.or(plain.map(|superblock| (superblock.identity, Medium::Disk))) {
        None if slots.iter().any(Bytes::is_empty) => PairError::Unreadable(medium),
        None => PairError::Blank(medium),
        Some((owner, _)) if owner != identity => PairError::Foreign { medium, cluster: owner.cluster, osd: owner.osd },
        Some((_, found)) if found != medium => PairError::Swapped,
        Some(_) => return label.ok_or(PairError::NotPaired.into()),
    };
    Err(error.into())
}
