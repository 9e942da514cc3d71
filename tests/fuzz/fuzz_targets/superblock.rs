//! A superblock of any disk, and the pages of a hybrid OSD. What decodes must encode to the same value.
#![no_main]

use ashlar_fuzz::IDENTITY;
use ashlar_osd_core::format::hybrid::{self, EntryHeader, Geometry, Label, Medium, decode_tags, encode_tags};
use ashlar_osd_core::format::prefix;
use ashlar_osd_core::format::superblock::{MAGIC, Superblock};
use libfuzzer_sys::fuzz_target;

/// Fits the golden pages.
const LABEL: Label = Label {
    identity: IDENTITY,
    medium: Medium::Flash,
    pair: 0xabcd,
    seq: 9,
    geometry: Geometry { disk_blocks: 100_000, fixed_blocks: 96, buffer_blocks: 512, sets: 11 },
    tail: 600,
    mount: 4,
};

fuzz_target!(|data: &[u8]| {
    ashlar_fuzz::page(data, MAGIC, |page| {
        if let Ok(found) = Superblock::decode(page) {
            let _ = found.slot();
            assert_eq!(Superblock::decode(&found.encode()), Ok(found));
        }
    });
    let mut sealed = data.to_vec();
    sealed.resize(ashlar_osd_core::format::PAGE_BYTES, 0);
    prefix::seal_as(&mut sealed, hybrid::FLASH_MAGIC, hybrid::LABEL_VERSION, IDENTITY);
    for found in [data, &sealed].into_iter().flat_map(Label::decode) {
        assert!(found.geometry.buffer(found.tail).byte_offset() < found.geometry.flash_bytes());
        assert_eq!(Label::decode(&found.encode()), Ok(found));
    }
    ashlar_fuzz::page(data, hybrid::ENTRY_MAGIC, |page| {
        if let Ok(found) = EntryHeader::decode(page, &LABEL, LABEL.tail) {
            assert_eq!(EntryHeader::decode(&found.encode(&LABEL), &LABEL, LABEL.tail), Ok(found));
        }
    });
    ashlar_fuzz::page(data, hybrid::TAGS_MAGIC, |page| {
        for set in 0..LABEL.geometry.sets as usize {
            if let Ok(found) = decode_tags(page, &LABEL, set) {
                assert_eq!(decode_tags(&encode_tags(&found, &LABEL, set), &LABEL, set), Ok(found));
            }
        }
    });
});
