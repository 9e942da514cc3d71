//! The structures of disk format 2.

use super::{CHUNK, ME, PG, version, write_meta};
use crate::format::checkpoint::{CheckpointBody, LeafRef, PgChanges, PreparedRecord, Tables};
use crate::format::directory_page::{self, DirectoryEntry, DirectoryPage};
use crate::format::index_page::{IndexPage, PagePlace, SLOTS, Slot};
use crate::format::log_record::Record;
use crate::format::space_map::{MapRecord, PageSummary};
use crate::format::superblock::Superblock;
use crate::format::table::{self, Cursor, Segment, Table};
use crate::format::{BlockAddr, FormatError, PAGE_BYTES, Run};
use ashlar_types::{ChunkId, Crc, LayerId, SessionId};
use ashlar_wire::{Change, WriteMeta};

const AT: BlockAddr = BlockAddr(900);

pub(super) fn superblock() -> Superblock {
    Superblock { is_format_2: true, ..super::superblock_with_a_view(true) }
}

fn place() -> PagePlace {
    PagePlace { addr: AT, ..super::index_page().place }
}

pub(super) fn index_bytes() -> Vec<u8> {
    let mut page = vec![0; PAGE_BYTES];
    IndexPage { place: place(), ..super::index_page() }.encode(ME, &mut page);
    page
}

fn entries() -> Vec<DirectoryEntry> {
    let mut entries = super::entries();
    entries[0].stamp_floor = version(3, 0x0102_0304);
    entries
}

pub(super) fn directory_bytes() -> Vec<u8> {
    let mut page = vec![0; PAGE_BYTES];
    directory_page::encode(true, PG, 41, entries().into_iter(), ME, &mut page);
    page
}

fn merge() -> WriteMeta {
    write_meta(Change::Merge { from: LayerId(CHUNK.layer.0 - 1), at: version(2, 5) })
}

pub(super) fn body() -> CheckpointBody {
    let table = |lap| {
        let runs = vec![Run { first: AT, count: 2 }, Run::one(BlockAddr(950))];
        let segment = Segment { checkpoint: 40, start: Cursor { lap, key: [1, 2, 3] }, runs };
        Table { end: Cursor { lap: lap + 1, key: [4, 5, 6] }, segments: [segment].into() }
    };
    let dropped = vec![LeafRef { pg: PG, addr: BlockAddr(903), crc: Crc(4) }];
    let tables = Some(Tables { dropped, fences: table(7), space_map: table(9), fingerprint: 1 << 100 | 5 });
    let relabel =
        PreparedRecord { pg: PG, data_good: true, write: merge(), runs: vec![], moved: vec![], is_relabel: true };
    CheckpointBody { prepared: vec![relabel], tables, ..super::body() }
}

fn records() -> [Record; 2] {
    [Record::Upgrade, Record::PrepareRelabel { pg: PG, write: merge() }]
}

pub(super) fn record_bytes() -> Vec<u8> {
    let mut bytes = bytes::BytesMut::new();
    records().iter().for_each(|record| record.encode(&mut bytes));
    bytes.to_vec()
}

/// Of a page in which these blocks are written, each in an extent of its own.
fn summary(blocks: impl Iterator<Item = usize>) -> PageSummary {
    let mut slots = [Slot::Never; SLOTS];
    for block in blocks {
        slots[block] = Slot::Present { addr: BlockAddr(2 * block as u64 + 9), crc: Crc(0), stamp: version(1, 1) };
    }
    PageSummary::of(&slots)
}

fn map_records() -> Vec<MapRecord> {
    let summaries =
        [summary(0..SLOTS), summary((3..9).chain([255])), summary((0..SLOTS).step_by(3)), PageSummary::UNREADABLE];
    let mut records = vec![
        MapRecord::Used(Run { first: BlockAddr(0), count: 70_000 }),
        MapRecord::Free(Run::one(BlockAddr::MAX)),
        MapRecord::Bits(BlockAddr(128), vec![0x0102, u64::MAX]),
    ];
    records.extend(summaries.map(|summary| MapRecord::Page(AT, summary)));
    records
}

pub(super) fn map_bytes() -> Vec<u8> {
    let mut bytes = Vec::new();
    map_records().iter().for_each(|record| record.encode(&mut bytes));
    bytes
}

fn pg_changes() -> PgChanges {
    PgChanges { pg: PG, state: super::body().pgs.remove(0).1, ended_sessions: vec![SessionId(77)] }
}

pub(super) fn fence_bytes() -> Vec<u8> {
    let mut bytes = Vec::new();
    pg_changes().encode(&mut bytes);
    bytes
}

pub(super) fn table_page(payload: &[u8]) -> Vec<u8> {
    let mut page = vec![0; PAGE_BYTES];
    table::encode_page(41, AT, payload, ME, &mut page);
    page
}

#[test]
fn what_was_encoded_is_decoded() {
    assert_eq!(Superblock::decode(&superblock().encode()), Ok(superblock()));
    assert_eq!(DirectoryPage::decode(&directory_bytes(), ME).expect("good").0.entries, entries());
    assert_eq!(CheckpointBody::decode(&body().encode(), false, true), Ok(body()));
    assert_eq!(PgChanges::decode(&mut &fence_bytes()[..]), Ok(pg_changes()));
    let (log, page) = (record_bytes(), table_page(&map_bytes()));
    let (mut log, mut map) = (&log[..], table::decode_page(&page, ME, 41, AT).expect("good"));
    assert!(std::iter::from_fn(|| Record::decode(&mut log).ok()).eq(records()));
    assert!(std::iter::from_fn(|| MapRecord::decode(&mut map).ok()).eq(map_records()));
}

#[test]
fn a_page_belongs_to_any_layer_but_only_to_its_own_address_and_checkpoint() {
    let other_layer = PagePlace { chunk: ChunkId { layer: LayerId(1), ..CHUNK }, ..place() };
    assert_eq!(IndexPage::decode(&index_bytes(), ME, other_layer).expect("good").slots, super::index_page().slots);
    let is_misplaced = |error| matches!(error, FormatError::Place { .. });
    for wrong in [PagePlace { addr: BlockAddr(901), ..place() }, PagePlace { checkpoint: 40, ..place() }] {
        assert!(IndexPage::decode(&index_bytes(), ME, wrong).is_err_and(is_misplaced));
        assert!(table::decode_page(&table_page(&[1]), ME, wrong.checkpoint, wrong.addr).is_err_and(is_misplaced));
    }
}
