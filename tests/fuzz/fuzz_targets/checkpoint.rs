//! A page of a checkpoint's chain, and what the pages' payloads say when they are joined. The same for its tables.
#![no_main]

use ashlar_fuzz::IDENTITY;
use ashlar_osd_core::format::checkpoint::{ChainPage, CheckpointBody, MAGIC, PgChanges};
use ashlar_osd_core::format::space_map::MapRecord;
use ashlar_osd_core::format::{BlockAddr, table};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    ashlar_fuzz::page(data, MAGIC, |page| {
        if let Ok((_, payload)) = ChainPage::decode(page, IDENTITY, 41, 1) {
            body(payload);
        }
    });
    ashlar_fuzz::page(data, table::MAGIC, |page| {
        if let Ok(payload) = table::decode_page(page, IDENTITY, 41, BlockAddr(900)) {
            table_records(payload);
        }
    });
    body(data);
    table_records(data);
});

fn body(payload: &[u8]) {
    for (has_changes, is_format_2) in [(false, false), (true, false), (false, true), (true, true)] {
        if let Ok(found) = CheckpointBody::decode(payload, has_changes, is_format_2) {
            let has_changes = !found.changes.is_empty();
            assert_eq!(CheckpointBody::decode(&found.encode(), has_changes, is_format_2), Ok(found));
        }
    }
}

fn table_records(payload: &[u8]) {
    if let Ok(found) = MapRecord::decode(&mut &payload[..]) {
        let mut again = Vec::new();
        found.encode(&mut again);
        assert_eq!(MapRecord::decode(&mut &again[..]), Ok(found));
    }
    if let Ok(found) = PgChanges::decode(&mut &payload[..]) {
        let mut again = Vec::new();
        found.encode(&mut again);
        assert_eq!(PgChanges::decode(&mut &again[..]), Ok(found));
    }
}
