//! Making, encoding and hashing pages.

use super::*;
use crate::page::looks_random;
use crate::{Difference, Digester, PAGE_BYTES_MAX, PageError, Pager, RangeDigest, fork, with_undone};
use ashlar_types::{LayerExtent, LayerId, LayerPlace};
use bytes::Bytes;

const OF: Difference = Difference { mirror: MirrorId(1), base: Some(PointId(2)), point: PointId(3) };

/// The first is too short to compress.
fn samples() -> [Page; 2] {
    let runs = [run(1, 2, true), Run { len: 4, ..run(5, 0, false) }];
    [page(at(1, 1), at(2, 0), &runs), page(at(0, 0), at(0, 9), &[run(3, 2, false)])]
}

#[test]
fn the_blocks_that_a_revert_has_undone_are_read_again() {
    let layers = |ids: &[u64]| ids.iter().copied().map(LayerId).collect::<Vec<_>>();
    assert_eq!([&[9, 7, 3][..], &[9, 3], &[9]].map(|newer| fork(&layers(&[7, 3]), &layers(newer)).0), [7, 3, 0]);
    let extent = |len, id: u64, has_data| LayerExtent {
        len,
        layer: (id > 0).then_some(LayerPlace { id: LayerId(id), depth: 0 }),
        has_data,
    };
    let (changes, undone) = ([extent(2, 9, false), extent(6, 0, false)], [extent(3, 7, false), extent(2, 0, false)]);
    assert_eq!(with_undone(&changes, &undone), [extent(2, 9, false), extent(1, 7, true), extent(2, 0, false)]);
}

#[test]
fn golden_pages_stay_readable() {
    let parse = |line: &str| line.split(' ').map(|byte| u8::from_str_radix(byte, 16).expect("hex")).collect();
    let golden: Vec<Bytes> = include_str!("../../golden/pages.hex").lines().map(parse).collect();
    assert_eq!(golden.iter().map(|message| Page::decode(OF, message)).collect::<Vec<_>>(), samples().map(Ok));
    // The compressed bytes may change with the version of zstd.
    assert_eq!(samples()[0].encode(OF, Vec::new()), golden[0]);
    assert!(samples()[1].encode(OF, Vec::new()).len() < 100);
}

#[test]
fn a_damaged_page_never_decodes_to_other_contents() {
    for page in samples() {
        let message = Bytes::from(page.encode(OF, Vec::new()));
        for bit in 0..message.len() * 8 {
            let mut damaged = message.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Page::decode(OF, &damaged.into()).ok().is_none_or(|decoded| decoded == page), "bit {bit}");
            assert!(Page::decode(OF, &message.slice(..bit / 8)).is_err());
        }
        for other in [Difference { base: None, ..OF }, Difference { point: PointId(4), ..OF }] {
            assert_eq!(Page::decode(other, &message), Err(PageError::Checksum));
        }
    }
}

#[test]
fn oversized_pages_are_refused() {
    for runs in [vec![run(0, PAGE_BYTES_MAX / BLOCK + 1, false)], vec![run(1 << 40, 1 << 40, true); 100_000]] {
        let message = page(at(0, 0), at(1, 0), &runs).encode(OF, Vec::new());
        assert_eq!(Page::decode(OF, &message.into()), Err(PageError::Malformed));
    }
}

fn noise(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&len.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// The length of the message for this data, which must decode to it.
fn sent_bytes(data: Vec<u8>) -> usize {
    let runs = vec![Run { offset: 0, len: data.len() as u64, is_zero: false }];
    let page = Page { start: at(0, 0), end: at(1, 0), runs, data: data.into() };
    let message = Bytes::from(page.encode(OF, Vec::new()));
    assert!(Page::decode(OF, &message) == Ok(page));
    message.len()
}

#[test]
fn random_data_travels_raw_without_an_attempt_to_compress_it() {
    for len in [512, 4096, 8192, 100 << 10, 1 << 20] {
        assert!(looks_random(&noise(len)), "{len}");
        assert!((len..len + 20).contains(&sent_bytes(noise(len))), "{len}");
    }
}

#[test]
fn data_that_is_only_partly_random_is_compressed() {
    const LEN: usize = 1 << 20;
    let text = b"A mirror sends the blocks that have changed. ".iter().copied().cycle();
    let with_text = noise(LEN - LEN / 8).into_iter().chain(text).take(LEN).collect();
    let half_empty = noise(LEN / 2).chunks(2048).flat_map(|half| [half, &[0; 2048]].concat()).collect();
    let cases = [(with_text, 90), (half_empty, 55), (noise(4096).repeat(256), 1), (noise(512).repeat(8), 15)];
    for (data, percent) in cases {
        let len = data.len();
        assert!(sent_bytes(data) <= len * percent / 100, "{percent}");
    }
}

#[test]
fn a_frame_that_expands_beyond_its_runs_is_refused() {
    for len in [BLOCK + 1, 2 * BLOCK, 16 * PAGE_BYTES_MAX] {
        let page = Page { data: vec![7; len as usize].into(), ..page(at(0, 0), at(1, 0), &[run(0, 1, false)]) };
        let message = page.encode(OF, Vec::new());
        assert!(message.len() < BLOCK as usize);
        assert_eq!(Page::decode(OF, &message.into()), Err(PageError::Malformed));
    }
}

/// Each extent is a length in bytes, a layer or 0 for none, and the byte that fills it or `None` for a hole.
fn pages(base: Option<u64>, extents: &[(u64, u64, Option<u8>)]) -> Vec<Page> {
    let contents: Vec<_> = extents.iter().map(|(len, _, byte)| vec![byte.unwrap_or(0); *len as usize]).collect();
    let contents = Bytes::from(contents.concat());
    let mut pager = Pager::new(at(0, 0), contents.len() as u64, base.map(LayerId));
    let extent = |&(len, id, byte): &(u64, u64, Option<u8>)| LayerExtent {
        len,
        layer: (id > 0).then_some(LayerPlace { id: LayerId(id), depth: 0 }),
        has_data: byte.is_some(),
    };
    pager.on_layers(&extents.iter().map(extent).collect::<Vec<_>>());
    assert_eq!(pager.unknown(), None);
    let mut pages = Vec::new();
    while let Some(outline) = pager.next_outline() {
        let read = |(offset, len): (u64, u32)| contents.slice(offset as usize..offset as usize + len as usize);
        let pieces: Vec<Bytes> = outline.reads().map(read).collect();
        pages.push(outline.fill(&pieces));
    }
    pages
}

#[test]
fn a_difference_has_the_layers_above_the_base_and_a_full_copy_has_no_zeroes() {
    let extents = [(BLOCK, 5, Some(7)), (BLOCK, 6, Some(7)), (BLOCK, 6, Some(0)), (BLOCK, 7, None), (BLOCK, 0, None)];
    assert_eq!(pages(Some(5), &extents), [page(at(0, 0), at(1, 0), &[run(1, 1, false), run(2, 2, true)])]);
    assert_eq!(pages(None, &extents), [page(at(0, 0), at(1, 0), &[run(0, 2, false)])]);
    assert_eq!(pages(Some(7), &extents), [page(at(0, 0), at(1, 0), &[])]);
}

#[test]
fn pages_are_bounded_and_end_with_a_partial_last_block() {
    let tail = Run { len: 512, ..run(256, 0, false) };
    let expected = [page(at(0, 0), at(0, 256), &[run(0, 256, false)]), page(at(0, 256), at(1, 0), &[tail])];
    assert!(pages(None, &[(PAGE_BYTES_MAX + 512, 1, Some(7))]) == expected);
    let scattered = pages(Some(1), &[(BLOCK, 2, None), (BLOCK, 0, None)].repeat(300));
    assert!(scattered.iter().map(|page| page.runs.len()).eq([256, 44]));
}

fn digests(extents: &[(u64, u64, Option<u8>)]) -> Vec<RangeDigest> {
    let mut digester = Digester::default();
    pages(None, extents).iter().flat_map(|page| digester.on_page(page)).collect()
}

#[test]
fn digests_depend_on_contents_and_positions_but_not_on_layers() {
    let sparse = digests(&[(BLOCK, 0, None), (5 << 20, 1, Some(7))]);
    assert!(sparse.iter().map(|digest| digest.start).eq([at(0, 0), at(0, 1024)]));
    assert_eq!(sparse, digests(&[(BLOCK, 3, Some(0)), (1 << 20, 4, Some(7)), (4 << 20, 2, Some(7))]));
    let (data, hole) = ((BLOCK, 1, Some(7)), (BLOCK, 0, None));
    assert_ne!(digests(&[data, hole]), digests(&[hole, data]));
    assert_ne!(digests(&[data]), digests(&[(BLOCK, 1, Some(8))]));
    assert_eq!(digests(&[(BLOCK, 1, Some(0))]), []);
}

#[test]
fn a_clone_whose_parent_ends_inside_a_block_has_the_digest_of_its_replica() {
    let clone = digests(&[(512, 1, Some(7)), (2 * BLOCK - 512, 0, None)]);
    assert_eq!(clone, digests(&[(512, 1, Some(7)), (BLOCK - 512, 1, Some(0)), (BLOCK, 0, None)]));
}
