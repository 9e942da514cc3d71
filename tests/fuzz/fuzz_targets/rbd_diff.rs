//! A stream of `rbd export-diff`. The header comes first, every piece lies within the image, and no length makes the
//! reader allocate more than a piece.
#![no_main]

use ashlar_images::{DiffEvent, DiffParser, PIECE_BYTES};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let (mut rest, mut parser, mut size) = (Bytes::copy_from_slice(data), DiffParser::default(), None);
    while let Some(wanted) = parser.wanted() {
        assert!(wanted <= PIECE_BYTES as usize);
        if rest.len() < wanted {
            return;
        }
        match parser.feed(rest.split_to(wanted)) {
            Ok(Some(DiffEvent::Header(header))) => assert_eq!(size.replace(header.size), None),
            Ok(Some(DiffEvent::Piece(piece))) => {
                assert!(piece.length() > 0 && Some(piece.offset + piece.length()) <= size);
            }
            Ok(None) => {}
            Err(_) => return,
        }
    }
    assert!(size.is_some(), "a complete diff has a header");
});
