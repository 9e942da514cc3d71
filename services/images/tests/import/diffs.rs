//! Streams of `rbd export-diff`. `tests/manual/ceph-import` has those of a real Ceph.

use super::MIB;
use ashlar_images::{Content, DiffHeader, Diffs, Expect, ImageFormat, Input, Options, Source, SourceError};
use ashlar_types::Name;
use std::io::Cursor;

type Record = (u8, Vec<u8>);

fn name(tag: u8, text: &str) -> Record {
    (tag, [&(text.len() as u32).to_le_bytes(), text.as_bytes()].concat())
}

fn size(bytes: u64) -> Record {
    (b's', bytes.to_le_bytes().into())
}

fn write(offset: u64, data: &[u8]) -> Record {
    (b'w', [&offset.to_le_bytes(), &(data.len() as u64).to_le_bytes(), data].concat())
}

fn zero(offset: u64, len: u64) -> Record {
    (b'z', [offset.to_le_bytes(), len.to_le_bytes()].concat())
}

fn stream(format: u8, records: &[Record]) -> Vec<u8> {
    let mut bytes = format!("rbd diff v{format}\n").into_bytes();
    for (tag, body) in records {
        bytes.push(*tag);
        if format == 2 {
            bytes.extend((body.len() as u64).to_le_bytes());
        }
        bytes.extend(body);
    }
    bytes.push(b'e');
    bytes
}

fn options(diffs: Diffs) -> Options {
    Options { diffs, ..Options::new("/nowhere".into()) }
}

fn open(name: &str, bytes: &[u8], options: &Options) -> Result<Source, SourceError> {
    Source::open(
        Input::Stream { name: name.into(), from: Box::new(Cursor::new(bytes.to_vec())), length: None },
        options,
    )
}

/// Applies the diff to an image that is full of ones.
fn apply(bytes: &[u8]) -> Result<(DiffHeader, Vec<u8>), SourceError> {
    let source = open("pipe", bytes, &options(Diffs::Required))?;
    let (header, mut image) = (source.diff().expect("a diff").clone(), vec![1; source.size() as usize]);
    source.read_all(&mut |piece| {
        let range = &mut image[piece.offset as usize..][..piece.length() as usize];
        match piece.content {
            Content::Data(data) => range.copy_from_slice(&data),
            Content::Zero(_) => range.fill(0),
        }
        true
    })?;
    Ok((header, image))
}

#[test]
fn both_formats_change_only_their_ranges_without_a_temporary_file() {
    let long = vec![7; 2 * MIB as usize + 3];
    let records =
        [name(b't', "b"), size(3 * MIB), name(b'f', "a"), write(5, &long), zero(9, 2), zero(0, 0), write(0, &[])];
    let mut expected = vec![1; 3 * MIB as usize];
    expected[5..][..long.len()].fill(7);
    expected[9..11].fill(0);
    let header = DiffHeader { from: Name::new("a").ok(), to: Name::new("b").ok(), size: 3 * MIB };
    for bytes in [stream(1, &records), stream(2, &records), zstd::encode_all(&stream(1, &records)[..], 1).unwrap()] {
        assert!(apply(&bytes).unwrap() == (header.clone(), expected.clone()));
    }
}

#[test]
fn the_protection_record_has_one_byte_whichever_length_ceph_states() {
    let mut bytes = stream(2, &[(b'p', vec![1]), size(512)]);
    for (stated, is_accepted) in [(1, true), (8, true), (2, false)] {
        bytes[13] = stated;
        assert_eq!(apply(&bytes).is_ok(), is_accepted, "{stated}");
    }
}

#[test]
fn a_diff_that_is_cut_anywhere_is_refused() {
    for format in [1, 2] {
        let bytes = stream(format, &[name(b'f', "a"), size(512), write(1, b"eee"), zero(8, 8)]);
        assert!(apply(&bytes).is_ok());
        for len in "rbd diff v".len()..bytes.len() {
            assert!(matches!(apply(&bytes[..len]), Err(SourceError::Truncated { .. })), "{len}");
        }
    }
}

#[test]
fn damaged_diffs_are_refused() {
    let long_name = (b't', u32::MAX.to_le_bytes().into());
    let cases: [(&[Record], &str); 9] = [
        (&[write(0, b"x")], "no valid size"),
        (&[size(u64::MAX)], "no valid size"),
        (&[size(0)], "is empty"),
        (&[size(512), size(512)], "'s' is repeated"),
        (&[size(512), zero(0, 1), name(b'f', "a")], "'f' is repeated or follows the data"),
        (&[size(512), write(511, b"xx")], "beyond its image"),
        (&[size(512), zero(2, u64::MAX)], "beyond its image"),
        (&[size(512), (b'x', Vec::new())], "unknown type 0x78"),
        (&[long_name], "invalid length"),
    ];
    let assert_refused = |bytes: &[u8], cause: &str| {
        let error = apply(bytes).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    };
    for (records, cause) in cases {
        assert_refused(&stream(1, records), cause);
        assert_refused(&stream(2, records), cause);
    }
    assert_refused(&stream(3, &[size(512)]), "not in format 1 or 2");
    assert_refused(&stream(1, &[size(512)]).repeat(2), "one diff at a time");
    assert_refused(&stream(2, &[size(512), (b'z', vec![0; 17])]), "invalid length");
}

#[test]
fn a_diff_is_read_only_where_it_is_asked_for() {
    let (bytes, allowed) = (stream(1, &[size(512)]), options(Diffs::Allowed));
    assert!(matches!(open("pipe", &bytes, &options(Diffs::Refused)), Err(SourceError::Foreign { .. })));
    assert!(matches!(open("disk.raw", &bytes, &allowed), Err(SourceError::Misnamed { .. })));
    let raw = Options { expect: Expect::Format(ImageFormat::Raw), ..allowed };
    assert!(matches!(open("pipe", &bytes, &raw), Err(SourceError::Foreign { .. })));
    assert!(matches!(open("pipe", &[7; 512], &options(Diffs::Required)), Err(SourceError::NoDiff { .. })));
}

#[test]
fn numbered_diffs_are_not_joined() {
    let directory = tempfile::tempdir().unwrap();
    let paths = ["db.diff.01", "db.diff.02"].map(|name| directory.path().join(name));
    paths.iter().for_each(|path| std::fs::write(path, stream(1, &[size(512)])).unwrap());
    for path in paths {
        Source::open(Input::Path(path), &options(Diffs::Allowed)).unwrap().read_all(&mut |_| true).unwrap();
    }
}
