use super::*;
use crate::qcow2;
use std::io::{Cursor, Write};

fn all(source: Source) -> Result<Vec<Piece>, SourceError> {
    let mut pieces = Vec::new();
    source.read_all(&mut |piece| {
        pieces.push(piece);
        true
    })?;
    Ok(pieces)
}

fn open(file: &tempfile::NamedTempFile, expect: Expect) -> Result<Source, SourceError> {
    Source::open(Input::Path(file.path().to_owned()), &Options { expect, ..Options::new(std::env::temp_dir()) })
}

fn file_of(bytes: &[u8]) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().expect("made");
    file.write_all(bytes).expect("written");
    file
}

#[test]
fn a_raw_file_comes_in_pieces_without_gaps_and_its_holes_as_zeroes() {
    let file = file_of(&[]);
    file.as_file().set_len((5 << 20) + 100).expect("made longer");
    file.as_file().write_all_at(&[7; 100], 3 << 20).expect("written");
    file.as_file().write_all_at(&[8; 100], 5 << 20).expect("written");
    let source = open(&file, Expect::ByName).expect("raw");
    assert_eq!(source.check_size(None).expect("any"), (5 << 20) + 512);
    assert!(matches!(source.check_size(Some(512)), Err(SourceError::TooSmall { .. })));
    let pieces = all(source).expect("read");
    let mut at = 0;
    let mut bytes = Vec::new();
    for piece in pieces {
        assert_eq!(piece.offset, at);
        at += piece.length();
        match piece.content {
            Content::Data(data) => bytes.extend_from_slice(&data),
            Content::Zero(len) => bytes.resize(bytes.len() + usize::try_from(len).expect("small"), 0),
        }
    }
    assert!(bytes == std::fs::read(file.path()).expect("read"));
}

#[test]
fn a_stream_that_is_shorter_or_longer_than_it_should_be_is_refused() {
    let of = |bytes: Vec<u8>, length| {
        let input = Input::Stream { name: "pipe".into(), from: Box::new(Cursor::new(bytes)), length: Some(length) };
        all(Source::open(input, &Options::new(std::env::temp_dir()))?)
    };
    for length in [1000, 1024] {
        assert_eq!(of(vec![1; length], 1000).expect("whole").iter().map(Piece::length).sum::<u64>(), 1024);
    }
    assert!(matches!(of(vec![1; 999], 1000), Err(SourceError::Short { wanted: 1000, got: 999, .. })));
    assert!(matches!(of(vec![1; 1025], 1000), Err(SourceError::Long { limit: 1024, .. })));
    let mut vhd = vec![0; 8192];
    vhd[7680..7688].copy_from_slice(b"conectix");
    assert!(matches!(of(vhd, 8192), Err(SourceError::Footer { .. })));
}

#[test]
fn foreign_files_are_named() {
    for (bytes, name) in [(&b"QED\0"[..], "QED"), (b"PK\x03\x04", "zip"), (b"LZIP\x01", "lzip"), (b"<html>", "HTML")] {
        let file = file_of(bytes);
        let error = open(&file, Expect::ByName).expect_err("refused").to_string();
        assert!(error.contains(name), "{error}");
        assert!(open(&file, Expect::Verbatim).is_ok(), "if it is meant so");
    }
    assert!(matches!(open(&file_of(&[]), Expect::ByName), Err(SourceError::Empty { .. })));
    let as_qcow2 = open(&file_of(&[1; 100]), Expect::Format(ImageFormat::Qcow2));
    assert!(matches!(as_qcow2, Err(SourceError::WrongFormat { .. })));
}

#[tokio::test]
async fn dropping_the_future_stops_the_thread_that_reads() {
    /// Yields zeroes, up to a bound that a thread which was not stopped would reach.
    struct Zeroes(io::Take<io::Repeat>, Option<tokio::sync::oneshot::Sender<u64>>);
    impl Read for Zeroes {
        fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
            self.0.read(to)
        }
    }
    impl Drop for Zeroes {
        fn drop(&mut self) {
            let _ = self.1.take().map(|left| left.send(self.0.limit()));
        }
    }
    let (sender, left) = tokio::sync::oneshot::channel();
    let from = Box::new(Zeroes(io::repeat(0).take(64 << 30), Some(sender)));
    let load =
        Source::load(Input::Stream { name: "pipe".into(), from, length: None }, Options::new(std::env::temp_dir()));
    tokio::select! {
        biased;
        _ = load => panic!("it cannot be done yet"),
        () = std::future::ready(()) => {}
    }
    assert!(left.await.expect("the stream is dropped") > 0);
}

/// The header of an image of 1 MiB with clusters of 64 KiB and one table for it, which has one cluster of data.
fn qcow2_image() -> Vec<u8> {
    let mut image = vec![0; 5 << 16];
    let mut put = |at: usize, bytes: &[u8]| image[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, &qcow2::MAGIC);
    put(4, &2u32.to_be_bytes());
    put(20, &16u32.to_be_bytes());
    put(24, &(1u64 << 20).to_be_bytes());
    put(36, &1u32.to_be_bytes());
    // Tables: of references at 1, L1 at 2, L2 at 3; data at 4.
    put(40, &(2u64 << 16).to_be_bytes());
    put(48, &(1u64 << 16).to_be_bytes());
    put(56, &1u32.to_be_bytes());
    put(2 << 16, &(3u64 << 16 | 1 << 63).to_be_bytes());
    put(3 << 16, &(4u64 << 16 | 1 << 63).to_be_bytes());
    put(4 << 16, &[9; 100]);
    image
}

#[test]
fn a_qcow2_image_is_read_and_a_truncated_one_refused_whatever_is_missing() {
    let image = qcow2_image();
    let file = file_of(&image);
    let source = open(&file, Expect::ByName).expect("good");
    assert_eq!((source.size(), source.format()), (1 << 20, ImageFormat::Qcow2));
    let pieces = all(source).expect("read");
    let Content::Data(data) = &pieces[0].content else { panic!("{pieces:?}") };
    assert!(data[..100] == [9; 100] && data.len() == 1 << 16);
    assert_eq!(pieces[1..].iter().map(Piece::length).sum::<u64>(), (1 << 20) - (1 << 16));
    for len in [50, 100, 1 << 16, (2 << 16) + 4, 3 << 16, (4 << 16) - 1, 4 << 16, (4 << 16) + 50] {
        let file = file_of(&image[..len]);
        let error = open(&file, Expect::ByName).expect_err("refused");
        assert!(matches!(error, SourceError::Truncated { .. }), "{len}: {error}");
    }
}

#[test]
fn a_compressed_cluster_that_is_cut_off_is_refused_by_a_byte() {
    // One sector and another from 4 clusters on: 54 bits of offset for clusters of 64 KiB.
    let mut image = qcow2_image();
    image[3 << 16..(3 << 16) + 8].copy_from_slice(&(4u64 << 16 | 1 << 54 | 1 << 62).to_be_bytes());
    image.truncate((4 << 16) + 1024);
    let error = |bytes: &[u8]| open(&file_of(bytes), Expect::ByName).err();
    assert!(error(&image).is_none());
    assert!(matches!(error(&image[..image.len() - 1]), Some(SourceError::Truncated { .. })));
}

#[test]
fn a_table_that_stands_for_many_parts_of_a_disk_is_not_read_so_many_times() {
    let mut image = qcow2_image();
    image[36..40].copy_from_slice(&2u32.to_be_bytes());
    image.copy_within(2 << 16..(2 << 16) + 8, (2 << 16) + 8);
    assert!(matches!(open(&file_of(&image), Expect::ByName), Err(SourceError::Damaged { .. })));
}

#[test]
fn nothing_else_is_opened_because_an_image_names_it() {
    let mut image = qcow2_image();
    let name = b"/etc/passwd";
    image[8..16].copy_from_slice(&200u64.to_be_bytes());
    image[16..20].copy_from_slice(&u32::try_from(name.len()).expect("short").to_be_bytes());
    image[200..200 + name.len()].copy_from_slice(name);
    let error = open(&file_of(&image), Expect::ByName).expect_err("refused");
    assert!(matches!(&error, SourceError::Backing { backing, .. } if backing == "/etc/passwd"), "{error}");
    let mut image = qcow2_image();
    image[32..36].copy_from_slice(&1u32.to_be_bytes());
    assert!(matches!(open(&file_of(&image), Expect::ByName), Err(SourceError::Encrypted { .. })));
}

#[test]
fn whatever_a_qcow2_image_says_nothing_panics() {
    let image = qcow2_image();
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    for _ in 0..500 {
        let mut damaged = image.clone();
        for _ in 0..3 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let at = usize::try_from(random >> 33).expect("small");
            let at = if random & 1 == 0 { at % 104 } else { (2 << 16) + at % ((1 << 16) + 16) };
            damaged[at] = (random >> 8) as u8;
        }
        let file = file_of(&damaged);
        if let Ok(source) = open(&file, Expect::Format(ImageFormat::Qcow2))
            && source.size() < 1 << 30
        {
            let _ = all(source);
        }
    }
}
