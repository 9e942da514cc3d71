//! A page of a mirror's transfer. No mutation hits its checksum, so the input also describes a page to be encoded.
#![no_main]

use ashlar_mirror_core::{Difference, PAGE_BYTES_MAX, Page, PageError, Run};
use ashlar_types::mirror::{Cursor, MirrorId, PointId};
use bytes::{Buf, Bytes};
use libfuzzer_sys::fuzz_target;

/// The transfer that the golden pages belong to.
const OF: Difference = Difference { mirror: MirrorId(1), base: Some(PointId(2)), point: PointId(3) };

fuzz_target!(|data: &[u8]| {
    let message = Bytes::copy_from_slice(data);
    if let Ok(page) = Page::decode(OF, &message) {
        assert!(is_consistent(&page));
        assert_round_trip(&page);
    }
    match described_page(message) {
        Some(page) if is_consistent(&page) => assert_round_trip(&page),
        Some(page) => assert_eq!(Page::decode(OF, &page.encode(OF, Vec::new()).into()), Err(PageError::Malformed)),
        None => {}
    }
    if let Some((&[times, cut], pattern)) = data.split_first_chunk() {
        assert_compression(pattern.repeat(usize::from(times % 16)).into(), cut.into());
    }
});

/// Compression never lengthens a page, and a frame that holds `cut` bytes more than its run is refused.
fn assert_compression(data: Bytes, cut: u64) {
    const HEADER_BYTES_MAX: usize = 20;
    let page = |len| {
        let runs = vec![Run { offset: 0, len, is_zero: false }];
        Page { start: Cursor::default(), end: Cursor::default(), runs, data: data.clone() }
    };
    let len = data.len() as u64;
    if len <= PAGE_BYTES_MAX {
        assert_round_trip(&page(len));
        assert!(page(len).encode(OF, Vec::new()).len() <= data.len() + HEADER_BYTES_MAX);
    }
    if (1..=len).contains(&cut) {
        assert_eq!(Page::decode(OF, &page(len - cut).encode(OF, Vec::new()).into()), Err(PageError::Malformed));
    }
}

/// Reads two cursors, a count of runs and the runs. The rest is the data.
fn described_page(mut input: Bytes) -> Option<Page> {
    let mut cursor = || Some(Cursor { member: input.try_get_u8().ok()?.into(), offset: input.try_get_u64().ok()? });
    let (start, end) = (cursor()?, cursor()?);
    let mut runs = Vec::new();
    for _ in 0..input.try_get_u8().ok()? {
        let (offset, len) = (input.try_get_u64().ok()?, input.try_get_u64().ok()?);
        runs.push(Run { offset, len, is_zero: input.try_get_u8().ok()? != 0 });
    }
    Some(Page { start, end, runs, data: input })
}

fn is_consistent(page: &Page) -> bool {
    let claimed: u128 = page.runs.iter().filter(|run| !run.is_zero).map(|run| u128::from(run.len)).sum();
    claimed == page.data.len() as u128 && claimed <= u128::from(PAGE_BYTES_MAX)
}

fn assert_round_trip(page: &Page) {
    let contents: Vec<Bytes> = page.contents().filter_map(|(_, data)| data).collect();
    assert_eq!(contents.concat(), page.data);
    let message = Bytes::from(page.encode(OF, Vec::new()));
    assert_eq!(Page::decode(OF, &message).as_ref(), Ok(page));
    assert_eq!(Page::decode(Difference { point: PointId(4), ..OF }, &message), Err(PageError::Checksum));
}
