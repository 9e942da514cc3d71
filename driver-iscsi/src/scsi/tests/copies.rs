//! EXTENDED COPY and what is told of it.

use super::*;

const OTHER: Naa = Naa([0x61; 16]);

fn disk(naa: Naa) -> Vec<u8> {
    [&[0xe4, 0, 0, 0, 1, 3, 0, 16][..], &naa.0, &[0, 0, 0, 0, 0, 0, 2, 0]].concat()
}

fn segment(from: u8, to: u8, count: u16, source: u64, destination: u64) -> Vec<u8> {
    let [high, low] = count.to_be_bytes();
    [&[2, 0, 0, 0x18, 0, from, 0, to, 0, 0, high, low][..], &source.to_be_bytes(), &destination.to_be_bytes()].concat()
}

fn copy(bench: &Bench, by: NexusId, usage: u8, disks: &[Vec<u8>], segments: &[Vec<u8>]) -> Response {
    let (disks, segments) = (disks.concat(), segments.concat());
    let mut list = vec![if usage == 3 { 0 } else { 7 }, usage << 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    list[2..4].copy_from_slice(&(disks.len() as u16).to_be_bytes());
    list[8..12].copy_from_slice(&(segments.len() as u32).to_be_bytes());
    let list = [list, disks, segments].concat();
    bench.run(by, &parameters(0x83, 0, 0, list.len()), &list)
}

fn parameters(opcode: u8, action: u8, list: u8, len: usize) -> [u8; 16] {
    let [high, low] = (len as u16).to_be_bytes();
    [opcode, action, list, 0, 0, 0, 0, 0, 0, 0, 0, 0, high, low, 0, 0]
}

#[test]
fn blocks_are_copied_within_the_disk() {
    let bench = Bench::new();
    let a = bench.join("a");
    let data: Vec<u8> = (0..300 * 512u32).map(|at| (at / 512 % 255) as u8 + 1).collect();
    bench.ok(a, &[0x2a, 0, 0, 0, 0, 0, 0, 1, 0x2c, 0], &data);
    // That there is another one doesn't matter as long as nothing is copied there.
    let disks = [disk(OWN), disk(OTHER)];
    let segments = [segment(0, 0, 300, 0, 5000), segment(0, 0, 5300, 0, 9009), segment(0, 0, 1, 9009, 1000)];
    assert_eq!(copy(&bench, a, 0, &disks, &segments).status, Status::Good);
    assert_eq!(bench.disk.contents(5000 * 512, data.len()), data);
    assert_eq!(bench.disk.contents(9009 * 512, data.len()), data);
    assert_eq!(bench.disk.contents(14009 * 512, data.len()), data);
    assert_eq!(bench.disk.contents(1000 * 512, 512), data[..512]);
    let status = bench.read(a, &parameters(0x84, 0, 7, 255));
    assert_eq!(status, [0, 0, 0, 8, 1, 0, 3, 1, 0, 0, 0x0a, 0xf0]);
    assert_eq!(sense(&bench.run(a, &parameters(0x84, 0, 7, 255), &[])), (SenseKey::IllegalRequest, 0x2400));
}

#[test]
fn what_cannot_be_copied_is_refused_by_the_book() {
    let bench = Bench::new();
    let a = bench.join("a");
    let good = (disk(OWN), segment(0, 0, 1, 0, 1));
    let changed = |mut bytes: Vec<u8>, at: usize, value: u8| {
        bytes[at] = value;
        bytes
    };
    let end = SIZE / 512;
    let cases = [
        (vec![changed(good.0.clone(), 0, 0xe0)], vec![good.1.clone()], SenseKey::IllegalRequest, 0x2607),
        (vec![good.0.clone()], vec![changed(good.1.clone(), 0, 3)], SenseKey::IllegalRequest, 0x2609),
        (vec![good.0.clone(); 9], vec![good.1.clone()], SenseKey::IllegalRequest, 0x2606),
        (vec![good.0.clone()], vec![good.1.clone(); 65], SenseKey::IllegalRequest, 0x2608),
        (vec![good.0.clone(); 9], vec![good.1.clone(); 65], SenseKey::IllegalRequest, 0x1a00),
        (vec![changed(good.0.clone(), 1, 0x01)], vec![good.1.clone()], SenseKey::IllegalRequest, 0x2600),
        (vec![changed(good.0.clone(), 1, 0x20)], vec![good.1.clone()], SenseKey::CopyAborted, 0x0804),
        (vec![good.0.clone()], vec![segment(0, 1, 1, 0, 1)], SenseKey::CopyAborted, 0x0804),
        (vec![good.0.clone()], vec![segment(0, 0, 2, 0, end - 1)], SenseKey::CopyAborted, 0),
        (vec![disk(OWN), disk(OTHER)], vec![segment(1, 0, 2, 0, 0)], SenseKey::CopyAborted, 0x0d02),
        (vec![disk(OWN), disk(OTHER)], vec![segment(0, 1, 2, 0, 0)], SenseKey::CopyAborted, 0x0d02),
    ];
    for (disks, segments, key, code) in cases {
        assert_eq!(sense(&copy(&bench, a, 0, &disks, &segments)), (key, code));
    }
    let details = bench.read(a, &parameters(0x84, 4, 7, 255));
    assert_eq!((details[56], details[62], details[72]), (2, 0x0a, 0x0d));
    bench.ok(a, &parameters(0x83, 0, 0, 0), &[]);
}

/// A disk with another one beside it, and an initiator that has sessions with both.
fn neighbours() -> (Bench, NexusId, NexusId) {
    let other = Bench::of(OTHER);
    let there = other.join("a");
    let bench = Bench { neighbour: Some(Box::new(other)), ..Bench::new() };
    let here = bench.join("a");
    (bench, here, there)
}

#[test]
fn blocks_are_copied_from_and_to_other_disks_of_the_initiator() {
    let (bench, a, there) = neighbours();
    let other = bench.neighbour.as_ref().expect("beside it");
    let data: Vec<u8> = (0..300 * 512u32).map(|at| (at / 512 % 255) as u8 + 1).collect();
    other.ok(there, &[0x2a, 0, 0, 0, 0, 0, 0, 1, 0x2c, 0], &data);
    let disks = [disk(OWN), disk(OTHER)];
    let segments = [segment(1, 0, 300, 0, 7), segment(0, 1, 300, 7, 1000), segment(1, 1, 1, 1001, 5000)];
    assert_eq!(copy(&bench, a, 0, &disks, &segments).status, Status::Good);
    assert_eq!(bench.disk.contents(7 * 512, data.len()), data);
    assert_eq!(other.disk.contents(1000 * 512, data.len()), data);
    assert_eq!(other.disk.contents(5000 * 512, 512), data[512..1024]);
}

#[test]
fn a_copy_is_as_thin_as_what_it_is_of() {
    let (bench, a, _) = neighbours();
    let other = bench.neighbour.as_ref().expect("beside it");
    bench.ok(a, &[0x41, 0, 0, 0, 0x10, 0, 0, 0, 8, 0], &[1; 512]); // 4 KiB at 2 MiB
    other.disk.submitted();
    let response = copy(&bench, a, 0, &[disk(OWN), disk(OTHER)], &[segment(0, 1, 0x4000, 0, 0)]);
    assert_eq!(response.status, Status::Good);
    assert_eq!(other.disk.submitted(), ["zeroes", "write", "zeroes", "zeroes"]);
    assert_eq!(other.disk.contents(2 << 20, 8192), [[1; 4096], [0; 4096]].concat());
    let extents = ask(&other.disk, BlockOp::Extents { offset: 0, len: SIZE }).expect("extents");
    let BlockReply::Extents(extents) = extents else { panic!("extents") };
    let allocated: u64 = extents.iter().filter(|extent| extent.allocated).map(|extent| extent.len).sum();
    assert_eq!(allocated, 64 << 10);
}

#[test]
fn another_disk_is_asked_only_what_the_initiator_may_ask_there() {
    const THERE: [u8; 2] = [0, 1];
    let (bench, a, there) = neighbours();
    let other = bench.neighbour.as_ref().expect("beside it");
    let try_copy = |by, [from, to]: [u8; 2], at| {
        let response = copy(&bench, by, 3, &[disk(OWN), disk(OTHER)], &[segment(from, to, 2, 0, at)]);
        response.sense.map(|sense| (sense.key, sense.code, sense.field))
    };
    let told = |code, byte| Some((SenseKey::CopyAborted, code, Some(Field::Parameter { byte, bit: None })));
    assert_eq!(try_copy(a, THERE, 0), None);
    // Whoever has no session with it doesn't reach it.
    let stranger = bench.join("b");
    assert_eq!(try_copy(stranger, THERE, 0), told(0x0d02, 48));
    assert_eq!(try_copy(a, THERE, SIZE / 512 - 1), told(0x0d01, 48));
    assert_eq!(try_copy(a, THERE, u64::MAX), told(0, 48));
    other.disk.resize(2 * SIZE);
    assert_eq!(try_copy(a, THERE, SIZE / 512 - 1), None, "it is looked at anew");
    let holder = other.join("b");
    other.ok(holder, &[0x16, 0, 0, 0, 0, 0], &[]);
    assert_eq!(try_copy(a, THERE, 0), told(0x0d01, 48));
    assert_eq!(try_copy(a, [1, 0], 0), told(0x0d01, 48));
    other.ok(holder, &[0x17, 0, 0, 0, 0, 0], &[]);
    assert_eq!(try_copy(a, [1, 0], 0), None);
    other.unit.leave(there);
    assert_eq!(try_copy(a, [1, 0], 0), told(0x0d02, 48));
}

#[test]
fn a_copy_that_fails_says_where_and_how_much_is_missing() {
    let (bench, a, _) = neighbours();
    let segments = [segment(0, 1, 1, 0, 0), segment(0, 1, 10_000, 0, 0)].concat();
    let list = [&[7, 0, 0, 64, 0, 0, 0, 0, 0, 0, 0, 56, 0, 0, 0, 0][..], &disk(OWN), &disk(OTHER), &segments].concat();
    let mut task = bench.admit(a, &parameters(0x83, 0, 0, list.len()), list.len()).expect("admitted");
    let mut progress = task.begin(list.into());
    let mut reads = 0;
    let response = loop {
        progress = match progress {
            Progress::Batch { disk: None, ops } if reads == 2 => {
                task.on_batch(Ok(ops.iter().map(|_| Err(BlockError::Medium { detail: String::new() })).collect()))
            }
            Progress::Batch { disk, ops } => {
                reads += u8::from(disk.is_none());
                task.on_batch(bench.together(a, disk, ops))
            }
            Progress::Done(response) => break response,
            progress => panic!("{progress:?}"),
        }
    };
    let failed = response.sense.expect("a reason");
    assert_eq!((failed.key, failed.code), (SenseKey::CopyAborted, 0x1100));
    // Of the second segment 8192 blocks were copied; the first disk is why the others weren't.
    assert_eq!((failed.information, failed.segment), (Some(1808), Some(1)));
    assert_eq!(failed.field, Some(Field::Parameter { byte: 16, bit: None }));
}

#[test]
fn the_result_of_an_aborted_copy_is_not_a_success() {
    let bench = Bench::new();
    let a = bench.join("a");
    let list = [&[7, 0, 0, 32, 0, 0, 0, 0, 0, 0, 0, 28, 0, 0, 0, 0][..], &disk(OWN), &segment(0, 0, 9, 0, 9)].concat();
    let mut task = bench.admit(a, &parameters(0x83, 0, 0, list.len()), list.len()).expect("admitted");
    assert!(matches!(task.begin(list.clone().into()), Progress::Batch { disk: None, .. }));
    assert_eq!(bench.read(a, &parameters(0x84, 0, 7, 255))[4], 0);
    assert_eq!(sense(&bench.run(a, &parameters(0x83, 0, 0, list.len()), &list)), (SenseKey::IllegalRequest, 0x0016));
    drop(task);
    assert_eq!(bench.read(a, &parameters(0x84, 0, 7, 255))[4], 2);
}

#[test]
fn operating_parameters_say_the_same_as_the_page() {
    let bench = Bench::new();
    let a = bench.join("a");
    let data = bench.read(a, &parameters(0x84, 3, 0, 255));
    assert_eq!((data.len(), data[3], &data[8..16]), (46, 42, &[0, 8, 0, 64, 0, 0, 8, 0][..]));
    let page = bench.read(a, &[0x12, 1, 0x8f, 4, 0, 0]);
    assert_eq!(page[4..16], [0, 1, 0, 12, 8, 0x83, 1, 0, 0x84, 3, 0, 3]);
    assert!(page.windows(8).any(|window| window == &data[8..16]));
}

#[test]
fn nothing_is_copied_between_disks_with_different_sector_sizes() {
    let other = Bench::of(OTHER);
    other.join("a");
    let bench = Bench { neighbour: Some(Box::new(other)), ..Bench::with_sectors(OWN, SectorSize::Bytes4096) };
    let a = bench.join("a");
    bench.ok(a, &[0x2a, 0, 0, 0, 0, 1, 0, 0, 1, 0], &[7; 4096]);
    let without_block_length = |naa| [&disk(naa)[..28], &[0u8; 4][..]].concat();
    let disks = [without_block_length(OWN), without_block_length(OTHER)];
    assert_eq!(copy(&bench, a, 3, &disks, &[segment(0, 0, 1, 1, 2)]).status, Status::Good);
    assert_eq!(bench.disk.contents(2 * 4096, 4096), [7; 4096]);
    assert_eq!(sense(&copy(&bench, a, 3, &disks, &[segment(0, 1, 1, 1, 2)])), (SenseKey::CopyAborted, 0x0d02));
    let stated = copy(&bench, a, 3, &[disks[0].clone(), disk(OTHER)], &[segment(0, 1, 1, 1, 2)]);
    assert_eq!(sense(&stated), (SenseKey::IllegalRequest, 0x2600));
}
