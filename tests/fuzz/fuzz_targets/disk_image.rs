//! An image to import, which may be compressed or in an archive. The pieces of an accepted image cover its disk
//! exactly, the disk fits the volume, and no file is left behind.
#![no_main]

use ashlar_images::{Content, Expect, Input, Options, PIECE_BYTES, Source, SourceError};
use libfuzzer_sys::fuzz_target;

const VOLUME_BYTES: u64 = 2 << 20;

fuzz_target!(|data: &[u8]| {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let options = Options { volume_bytes: Some(VOLUME_BYTES), ..Options::new(scratch.path().to_owned()) };
    let path = scratch.path().join("image");
    std::fs::write(&path, data).expect("space for the image");
    let stream =
        || Input::Stream { name: "image".into(), from: Box::new(std::io::Cursor::new(data.to_vec())), length: None };

    if let (Ok(from_file), Ok(from_stream)) = (import(Input::Path(path), &options), import(stream(), &options)) {
        assert!(from_file == from_stream, "a file and a stream give different disks");
    }
    if (1..=VOLUME_BYTES).contains(&(data.len() as u64)) {
        let volume = import(stream(), &Options { expect: Expect::Verbatim, ..options }).expect("any bytes are a disk");
        assert!(volume.starts_with(data));
    }
    assert_eq!(scratch.path().read_dir().expect("the directory").count(), 1);
});

/// Returns the contents of the volume.
fn import(input: Input, options: &Options) -> Result<Vec<u8>, SourceError> {
    let source = Source::open(input, options)?;
    let (size, mut reached) = (source.size(), 0);
    assert!((1..=VOLUME_BYTES).contains(&size));
    let mut volume = vec![0; VOLUME_BYTES as usize];
    source.read_all(&mut |piece| {
        assert_eq!(piece.offset, reached);
        reached += piece.length();
        assert!(piece.offset < reached && reached <= size);
        if let Content::Data(data) = piece.content {
            assert!(data.len() <= PIECE_BYTES as usize);
            volume[piece.offset as usize..reached as usize].copy_from_slice(&data);
        }
        true
    })?;
    assert_eq!(reached, size);
    Ok(volume)
}
