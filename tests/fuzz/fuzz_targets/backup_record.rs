//! The files that describe a backup in a repository: its record, its manifest, the manifest's pages and their
//! objects. Also the encrypted forms: sealed objects, key files and metadata backups.
#![no_main]

use ashlar_backup::manifest::{self, Format, Hash, Manifest, PAGE_HASHES, PIECE_BYTES};
use ashlar_backup::object::{self, Index};
use ashlar_backup::{BackupInfo, RecordError, page};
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

    check_pages(hash, data);
    check_object(data);
    check_round_trip(data);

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

fn check_pages(hash: Hash, data: &[u8]) {
    let counts = [(Format::Whole, data.len() / size_of::<Hash>())].into_iter();
    for (format, count) in counts.chain((1..=8).map(|count| (Format::Sliced, count))) {
        if let Ok(pieces) = page::decode(format, hash, data, count) {
            let encoded = page::encode(&pieces);
            assert!(format == Format::Whole || encoded == data);
            assert_eq!(page::decode(Format::Sliced, Hash::of(&encoded), &encoded, count).ok(), Some(pieces));
            assert!(page::decode(format, hash, data, count + 1).is_err());
        }
    }
}

/// The input is the piece's length in sectors less one (u16), the index's length (u16), the index, and the frames.
fn check_object(data: &[u8]) {
    let Some((&[a, b, c, d], rest)) = data.split_first_chunk() else { return };
    let piece_len = usize::from(u16::from_le_bytes([a, b])) * 512 % PIECE_BYTES + 512;
    let Some((encoded, frames)) = rest.split_at_checked(u16::from_le_bytes([c, d]).into()) else { return };
    let Some(index) = Index::decode(encoded, piece_len) else { return };
    assert_eq!(index.encode(), encoded);
    if let Some(slices) = index.unpack(frames.to_vec().into(), piece_len) {
        assert_eq!(object::assemble(&[(index, slices)], piece_len).len(), piece_len);
    }
}

fn check_round_trip(data: &[u8]) {
    let piece = &data[..data.len().min(PIECE_BYTES)];
    let (index, frames) = object::pack(piece, (0..).zip(object::hash_slices(piece)).collect(), 0);
    assert!(frames.len() <= piece.len());
    let slices = index.unpack(frames.into(), piece.len()).expect("our own object");
    assert_eq!(object::assemble(&[(index, slices)], piece.len()), piece);
}
