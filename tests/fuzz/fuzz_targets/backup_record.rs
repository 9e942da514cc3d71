//! The files that describe a backup in a repository: its record, its manifest and the manifest's pages.
#![no_main]

use ashlar_backup::manifest::{self, Hash, Manifest, PAGE_HASHES, PIECE_BYTES};
use ashlar_backup::{BackupInfo, RecordError};
use libfuzzer_sys::fuzz_target;

/// The id in the seeds. A record must be in the file that is named after it.
const FILE: &str = "0a000000-0000-4000-8000-000000000000";

fuzz_target!(|data: &[u8]| {
    if let Ok(Ok(backup)) = std::str::from_utf8(data).map(|text| BackupInfo::decode("volume", FILE, text)) {
        assert_eq!(backup.directory, "volume", "a record cannot choose its directory");
        assert!(backup.data_bytes() <= backup.size);
        let record = backup.encode();
        assert!(!record.contains('\n'));
        assert_eq!(BackupInfo::decode("volume", &backup.id.to_string(), &record).expect("our own record"), backup);
        assert!(matches!(BackupInfo::decode("volume", "copy", &record), Err(RecordError::Misplaced(_))));
    }

    let hash = Hash::of(data);
    if let Ok(found) = Manifest::decode(hash, data) {
        assert_eq!(found.encode(), data);
        let lengths = (0..found.pages.len()).map(|page| manifest::page_len(found.size, page));
        assert!(lengths.clone().all(|length| (1..=PAGE_HASHES).contains(&length)));
        assert_eq!(lengths.sum::<usize>() as u64, found.size.div_ceil(PIECE_BYTES as u64));
    }

    let count = data.len() / size_of::<Hash>();
    if let Ok(pieces) = manifest::decode_page(hash, data, count) {
        assert_eq!(manifest::encode_page(&pieces), data);
    }
    assert!(manifest::decode_page(hash, data, count + 1).is_err());
});
