//! What a stopped OSD knows of its PGs, for a restore of the metadata. Reads only.

use super::offline::{Offline, ReadAt, read_index_page};
use super::state::PgMem;
use crate::erasure::ZERO_SHARD;
use crate::format::index_page::{QUARTERS, SLOTS, Slot};
use crate::format::placeholder::CRC_UNKNOWN;
use ashlar_types::erasure::Code;
use ashlar_types::history::DiskMark;
use ashlar_types::survey::{PgSurvey, RuledOut, Survey};
use ashlar_types::{BLOCKS_PER_CHUNK, ChunkId, Crc, PgId};
use ashlar_wire::{Change, Content, Entry};

/// `None`: this is no OSD's disk.
pub fn survey(read: ReadAt<'_>) -> Option<Survey> {
    let offline = Offline::load(read);
    let identity = offline.identity()?;
    let is_damaged = offline.state.damaged || !offline.problems.is_empty();
    let pgs = offline.state.pgs.iter().map(|(pg, mem)| {
        let survey = PgSurvey {
            promised: mem.state.promised,
            fences: mem.state.fences.clone(),
            committed: mem
                .directory
                .iter()
                .filter(|entry| !entry.chunk().is_shards())
                .map(|entry| (entry.chunk(), mem.versions(entry.chunk()).committed))
                .collect(),
            prepared: mem.prepared.keys().copied().collect(),
            rolled_back: mem.state.rolled_back.clone(),
            ruled_out: ruled_out(&offline, read, *pg, mem),
            merging: mem
                .prepared
                .iter()
                .filter_map(|(write, p)| Some((p.public.write.merged_chunk()?, *write)))
                .collect(),
        };
        (*pg, survey)
    });
    let mark = DiskMark::new(offline.state.seen, super::mount::head(&offline.scan).seq.saturating_sub(1));
    Some(Survey { cluster: identity.cluster, osd: identity.osd, is_damaged, pgs: pgs.collect(), mark })
}

/// What is known of a block, or of a shard.
#[derive(Clone, Copy)]
enum Known {
    Not,
    Unwritten,
    As(Content),
}

/// By all stripes, decided or not (docs/decisions/061-restoring-metadata.md).
fn ruled_out(offline: &Offline, read: ReadAt<'_>, pg: PgId, mem: &PgMem) -> RuledOut {
    let mut out = RuledOut::default();
    for shards in mem.directory.iter().map(|entry| entry.chunk()).filter(|chunk| chunk.is_shards()) {
        compare(&committed(offline, read, pg, shards.owner()), &committed(offline, read, pg, shards), &mut out);
    }
    for prepared in mem.prepared.values() {
        if let Change::Coded(coded) = &prepared.public.write.change {
            compare(&of_entries(&coded.blocks), &of_entries(&coded.shards), &mut out);
        }
    }
    out
}

/// By block. A damaged page tells nothing; its OSD finds it when it starts.
fn committed(offline: &Offline, read: ReadAt<'_>, pg: PgId, chunk: ChunkId) -> Vec<Known> {
    let mut all = Vec::new();
    for quarter in 0..QUARTERS as u8 {
        let Some((view, identity)) = offline.state.view(pg, chunk, quarter).zip(offline.identity()) else { break };
        let page = match view.page.is_none() {
            true => [Slot::Never; SLOTS],
            false => read_index_page(read, identity, (chunk, quarter), view.page)
                .map_or([Slot::Lost; SLOTS], |page| *page.slots),
        };
        all.extend((0..=u8::MAX).zip(page).map(|(at, in_page)| match view.get(at).unwrap_or(in_page) {
            Slot::Never => Known::Unwritten,
            slot => slot.written().map_or(Known::Not, |(_, content)| Known::As(content)),
        }));
    }
    all
}

/// A record that makes a stripe names all blocks that are in it (EC2).
fn of_entries(entries: &[Entry]) -> Vec<Known> {
    let mut all = vec![Known::Unwritten; BLOCKS_PER_CHUNK as usize];
    entries.iter().for_each(|entry| all[usize::from(entry.at.0)] = Known::As(entry.content));
    all
}

fn compare(blocks: &[Known], shards: &[Known], out: &mut RuledOut) {
    let zeroes = Crc::of(&ZERO_SHARD);
    let is_striped = |block: &Known| matches!(block, Known::As(Content::Striped(_)));
    for k in 2..=Code::DATA_MAX {
        if (0..k).all(|position| out.contains(k, position)) {
            continue;
        }
        for (row, shard) in blocks.chunks(k.into()).zip(shards).filter(|(row, _)| row.iter().any(is_striped)) {
            let own = match shard {
                Known::Not | Known::Unwritten | Known::As(Content::Here(CRC_UNKNOWN)) => continue,
                Known::As(content) => content.crc().unwrap_or(zeroes),
            };
            for (position, block) in (0..).zip(row) {
                match block {
                    Known::As(Content::Striped(crc)) if *crc != own => out.insert(k, position),
                    Known::Unwritten if own != zeroes => out.insert(k, position),
                    // Of a block that was overwritten or zeroed, the stripe may still have the old data.
                    _ => {}
                }
            }
        }
    }
}
