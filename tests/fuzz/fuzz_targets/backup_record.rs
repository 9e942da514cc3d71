//! The files that describe a backup in a repository: its record, its manifest and the manifest's pages. Also the
//! encrypted forms: sealed objects, key files and metadata backups.
#![no_main]

use ashlar_backup::manifest::{self, Hash, Manifest, PAGE_HASHES, PIECE_BYTES};
use ashlar_backup::{BackupInfo, RecordError};
use ashlar_seal::{Contents, Envelope, EnvelopeError, Key};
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

    let key = Key::new([7; 32]);
    assert_eq!(key.open(b"name", data.to_vec()), None, "the input was not sealed with this key");
    assert_eq!(key.open(b"name", key.seal(b"name", data.to_vec())).as_deref(), Some(data));

    // No mutation hits the checksum. The envelopes stay closed, because a key derivation is slow on purpose.
    let with_checksum = [data, blake3::hash(data).as_bytes()].concat();
    for contents in [Contents::RepositoryKey, Contents::Metadata] {
        for file in [data, &with_checksum] {
            let is_damaged = Envelope::decode(contents, file).err() == Some(EnvelopeError::Damaged);
            assert!(is_damaged || contents.are_in(file));
        }
    }
});
