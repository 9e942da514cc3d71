//! Assembles each of the store's reads from the write buffer, the copies and the disk. A read pins nothing on flash:
//! it checks afterwards that its blocks were still there, and otherwise starts again.

use super::io::{Part, read_of};
use super::{Hybrid, blocks_of};
use crate::format::hybrid::Medium;
use crate::format::{BlockAddr, Run, runs_of};
use crate::store::device::{IoClass, Purpose};
use crate::{DiskError, DiskResult};
use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Disk,
    Buffer { position: u64 },
    Copy { slot: usize },
}

#[derive(Debug)]
pub(super) struct Read {
    class: IoClass,
    purpose: Purpose,
    run: Run,
    sources: Vec<Source>,
    blocks: Vec<Bytes>,
    outstanding: usize,
    error: Option<DiskError>,
}

impl Hybrid {
    pub(super) fn start_read(&mut self, class: IoClass, purpose: Purpose, run: Run, may_use_copies: bool) {
        let may_use_copies = may_use_copies && !matches!(purpose, Purpose::RewriteRead(_) | Purpose::WipeRead(_));
        let is_page = !matches!(purpose, Purpose::Data { .. });
        let source_of = |addr| match self.buffer.position_of(addr) {
            Some(position) => Source::Buffer { position },
            None if may_use_copies => self.copies.hit(addr, is_page).map_or(Source::Disk, |slot| Source::Copy { slot }),
            None => Source::Disk,
        };
        let mut sources: Vec<Source> = run.blocks().map(source_of).collect();
        // Once the disk has to seek, it reads the whole run.
        let needs_disk = sources.contains(&Source::Disk);
        for source in sources.iter_mut().filter(|source| needs_disk && matches!(source, Source::Copy { .. })) {
            *source = Source::Disk;
        }
        if may_use_copies && !is_page {
            let counter = if needs_disk { &mut self.stats.missed_blocks } else { &mut self.stats.hit_blocks };
            *counter += u64::from(run.count);
        }
        if sources.iter().all(|source| *source == Source::Disk) {
            return self.io.started.push((Medium::Disk, class, purpose, read_of(run)));
        }

        let mut parts = Vec::from_iter(needs_disk.then_some((Medium::Disk, 0, run)));
        let on_flash = sources.iter().map(|source| match *source {
            Source::Disk => BlockAddr::NONE,
            Source::Buffer { position } => self.label.geometry.buffer(position),
            Source::Copy { slot } => self.label.geometry.copy(slot),
        });
        let mut first = 0;
        for part in runs_of(on_flash) {
            parts.extend((!part.first.is_none()).then_some((Medium::Flash, first, part)));
            first += part.count as usize;
        }
        let (request, blocks) = (self.next_request, vec![Bytes::new(); sources.len()]);
        self.next_request += 1;
        self.reads
            .insert(request, Read { class, purpose, run, sources, blocks, outstanding: parts.len(), error: None });
        for (medium, first, part) in parts {
            self.io.start(medium, class, Part::Read { request, medium, first }, read_of(part));
        }
    }

    pub(super) fn on_read(&mut self, request: u64, medium: Medium, first: usize, result: DiskResult) {
        let read = self.reads.get_mut(&request).expect("a read is active until its last part completes");
        match result {
            Ok(bytes) => {
                for (nth, block) in (first..).zip(blocks_of(&bytes)) {
                    if medium == Medium::Flash || read.sources[nth] == Source::Disk {
                        read.blocks[nth] = block;
                    }
                }
            }
            Err(error) => read.error = Some(error),
        }
        read.outstanding -= 1;
        if read.outstanding == 0 {
            let read = self.reads.remove(&request).expect("it was just found");
            self.finish_read(read);
        }
    }

    fn finish_read(&mut self, mut read: Read) {
        let mut is_valid = true;
        for ((addr, source), block) in read.run.blocks().zip(&read.sources).zip(&read.blocks) {
            is_valid &= match *source {
                Source::Disk => true,
                Source::Buffer { position } => position >= self.label.tail,
                Source::Copy { slot } => self.copies.verify(addr, slot, block, &mut self.stats.damaged_blocks),
            };
        }
        if !is_valid {
            return self.start_read(read.class, read.purpose, read.run, false);
        }
        let bytes = if read.blocks.len() == 1 { read.blocks.swap_remove(0) } else { read.blocks.concat().into() };
        self.io.finished.push_back((read.purpose, read.error.map_or(Ok(bytes), Err)));
    }
}
