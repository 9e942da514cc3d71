//! Commands that read, write and compare blocks.

use super::*;

/// READ and WRITE in all lengths that can say it: opcode, and where the address and the count end.
const READS: [(u8, usize, usize); 4] = [(0x08, 3, 4), (0x28, 5, 8), (0xa8, 5, 9), (0x88, 9, 13)];
const WRITES: [(u8, usize, usize); 4] = [(0x0a, 3, 4), (0x2a, 5, 8), (0xaa, 5, 9), (0x8a, 9, 13)];

fn cdb((opcode, lba_at, count_at): (u8, usize, usize), lba: u16, count: u8) -> [u8; 16] {
    let mut cdb = [0; 16];
    cdb[0] = opcode;
    cdb[lba_at - 1..=lba_at].copy_from_slice(&lba.to_be_bytes());
    cdb[count_at] = count;
    cdb
}

#[test]
fn blocks_are_read_as_they_were_written_in_all_forms() {
    let bench = Bench::new();
    let a = bench.join("a");
    for (number, (read, write)) in READS.into_iter().zip(WRITES).enumerate() {
        let data = vec![number as u8 + 1; 3 * 512];
        bench.ok(a, &cdb(write, 100, 3), &data);
        assert_eq!(bench.read(a, &cdb(read, 100, 3)), data);
        assert_eq!(bench.disk.contents(99 * 512, 512), [0; 512]);
    }
    // No blocks are 256 in the oldest form, and none in the others.
    assert_eq!(bench.read(a, &cdb(READS[0], 0, 0)).len(), 256 * 512);
    assert_eq!(bench.read(a, &cdb(READS[1], 0, 0)).len(), 0);
}

#[test]
fn ranges_past_the_end_are_refused() {
    let bench = Bench::new();
    let a = bench.join("a");
    let last = (SIZE / 512 - 1) as u16;
    let reading = [0x28, 0x88, 0xa8, 0x34, 0x90, 0x2f, 0x8f, 0xaf, 0x35, 0x91];
    let writing = [0x2a, 0x8a, 0xaa, 0x2e, 0x8e, 0xae, 0x8b, 0x41, 0x93];
    for opcode in reading.into_iter().chain(writing) {
        let form = match opcode >> 5 {
            1 | 2 => (opcode, 5, 8),
            5 => (opcode, 5, 9),
            _ => (opcode, 9, 13),
        };
        let is_writing = writing.contains(&opcode);
        let data = vec![
            0;
            if !is_writing {
                0
            } else if matches!(opcode, 0x41 | 0x93) {
                512
            } else {
                1024
            }
        ];
        bench.ok(a, &cdb(form, last, 1), &data[..data.len().min(512)]);
        for (lba, count) in [(last, 2), (last + 2, 0)] {
            let response = bench.run(a, &cdb(form, lba, count), &data);
            assert_eq!(sense(&response), (SenseKey::IllegalRequest, 0x2100), "{opcode:02x}");
        }
    }
}

#[test]
fn more_than_the_longest_transfer_is_refused() {
    let bench = Bench::new();
    bench.disk.resize(128 << 20);
    let a = bench.join("a");
    let response = bench.run(a, &[0x88, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 1, 0, 0], &[]);
    assert_eq!(sense(&response), (SenseKey::IllegalRequest, 0x2400));
}

#[test]
fn whole_blocks_of_what_came_are_written() {
    let bench = Bench::new();
    let a = bench.join("a");
    bench.ok(a, &cdb(WRITES[1], 0, 2), &[1; 512]);
    assert_eq!(bench.disk.contents(0, 1024), [[1; 512], [0; 512]].concat());
    bench.ok(a, &cdb(WRITES[1], 0, 2), &[]);
    let response = bench.run(a, &cdb(WRITES[1], 0, 2), &[2; 200]);
    assert_eq!(sense(&response), (SenseKey::IllegalRequest, 0x0e03));
    assert_eq!(bench.disk.contents(0, 512), [1; 512]);
}

#[test]
fn verify_says_where_the_difference_is() {
    let bench = Bench::new();
    let a = bench.join("a");
    let mut data: Vec<u8> = (0..1024u32).map(|at| at as u8).collect();
    bench.ok(a, &[0x2e, 2, 0, 0, 0, 8, 0, 0, 2, 0], &data);
    bench.ok(a, &[0x2f, 2, 0, 0, 0, 8, 0, 0, 2, 0], &data);
    // BYTCHK 3: one block stands for each.
    bench.ok(a, &[0x2f, 6, 0, 0, 0, 8, 0, 0, 2, 0], &data[..512]);
    data[700] ^= 1;
    let differs = bench.run(a, &[0x2f, 2, 0, 0, 0, 8, 0, 0, 2, 0], &data);
    assert_eq!(sense(&differs), (SenseKey::Miscompare, 0x1d00));
    assert_eq!(differs.sense.and_then(|sense| sense.information), Some(700));
    bench.ok(a, &[0x2f, 0, 0, 0, 0, 8, 0, 0, 2, 0], &[]);
    assert_eq!(sense(&bench.run(a, &[0x2f, 4, 0, 0, 0, 8, 0, 0, 2, 0], &[])), (SenseKey::IllegalRequest, 0x2400));
}

#[test]
fn compare_and_write_writes_only_over_what_was_expected() {
    let bench = Bench::new();
    let a = bench.join("a");
    let cdb = |count: u8| [0x89, 0, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, count, 0, 0];
    let data = [[0; 512], [7; 512]].concat();
    bench.ok(a, &cdb(1), &data);
    assert_eq!(bench.disk.contents(9 * 512, 512), [7; 512]);
    let differs = bench.run(a, &cdb(1), &data);
    assert_eq!(sense(&differs), (SenseKey::Miscompare, 0x1d00));
    assert_eq!(differs.sense.and_then(|sense| sense.information), Some(0));
    // Two blocks may lie in two of the store's; and the data have to be twice the range.
    for (count, len) in [(2, 2048), (1, 2048), (1, 512), (0, 256 * 1024)] {
        assert_eq!(sense(&bench.run(a, &cdb(count), &vec![0; len])), (SenseKey::IllegalRequest, 0x2400));
    }
    bench.ok(a, &cdb(0), &[]);
}

#[test]
fn or_write_sets_bits_across_blocks_of_the_store() {
    let bench = Bench::new();
    let a = bench.join("a");
    bench.ok(a, &cdb(WRITES[3], 3, 20), &[0x0f; 20 * 512]);
    bench.ok(a, &cdb((0x8b, 9, 13), 5, 16), &[0xa0; 16 * 512]);
    let expected = [vec![0x0f; 1024], vec![0xaf; 16 * 512], vec![0x0f; 1024]].concat();
    assert_eq!(bench.disk.contents(3 * 512, 20 * 512), expected);
    // More than goes at a time.
    bench.ok(a, &[0x8b, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 8, 0, 0, 0], &[0x10; 2048 * 512]);
    assert_eq!(bench.disk.contents(512, 2048 * 512 + 1)[30 * 512..], [vec![0x10; 2018 * 512], vec![0]].concat());
}

#[test]
fn or_write_is_repeated_when_another_was_faster() {
    let bench = Bench::new();
    let a = bench.join("a");
    let mut task = bench.admit(a, &cdb((0x8b, 9, 13), 7, 2), 1024).expect("admitted");
    let Progress::Device(read) = task.begin(Bytes::from(vec![1; 1024])) else { panic!("reads first") };
    let mut progress = task.on_reply(ask(&bench.disk, read));
    let mut tries = 0;
    while let Progress::Batch { disk: None, ops } = progress {
        assert_eq!(ops.len(), 2 - tries, "what was done isn't done again");
        if tries == 0 {
            bench.ok(a, &cdb(WRITES[1], 8, 1), &[2; 512]);
        }
        tries += 1;
        progress = match task.on_batch(bench.together(a, None, ops)) {
            Progress::Device(read) => task.on_reply(ask(&bench.disk, read)),
            progress => progress,
        };
    }
    assert!(matches!(progress, Progress::Done(response) if response.status == Status::Good));
    assert_eq!(bench.disk.contents(7 * 512, 1024), [[1; 512], [3; 512]].concat());
}

#[test]
fn atomic_writes_keep_to_their_limits() {
    let bench = Bench::new();
    let a = bench.join("a");
    let cdb = |lba: u16, count: u16| {
        let ([a, b], [c, d]) = (lba.to_be_bytes(), count.to_be_bytes());
        [0x9c, 0, 0, 0, 0, 0, 0, 0, a, b, 0, 0, c, d, 0, 0]
    };
    bench.ok(a, &cdb(256, 256), &[1; 256 * 512]);
    bench.ok(a, &cdb(0, 0), &[]);
    for (lba, count) in [(1, 256), (0, 1), (0, 512)] {
        assert_eq!(sense(&bench.run(a, &cdb(lba, count), &vec![1; usize::from(count) * 512])).1, 0x2400);
    }
    // All or nothing, even of what was sent.
    assert_eq!(sense(&bench.run(a, &cdb(0, 256), &[1; 512])), (SenseKey::IllegalRequest, 0x0e03));
    assert_eq!(bench.disk.contents(0, 512), [0; 512]);
}

#[test]
fn failures_of_the_device_are_told_in_scsis_words() {
    let bench = Bench::new();
    let a = bench.join("a");
    let cases = [
        (BlockError::NoSpace, SenseKey::DataProtect, 0x2707),
        (BlockError::ReadOnly, SenseKey::DataProtect, 0x2700),
        (BlockError::Fenced, SenseKey::NotReady, 0x0400),
        (BlockError::Medium { detail: String::new() }, SenseKey::MediumError, 0x1100),
        (BlockError::OutcomeUnknown, SenseKey::MediumError, 0x1100),
    ];
    for (error, key, code) in cases {
        bench.disk.fail_with(Some(error));
        assert_eq!(sense(&bench.run(a, &cdb(WRITES[1], 0, 1), &[1; 512])), (key, code));
        assert_eq!(sense(&bench.run(a, &cdb(READS[1], 0, 1), &[])), (key, code));
    }
}

#[test]
fn a_disk_with_large_sectors_counts_everything_in_them() {
    let bench = Bench::with_sectors(OWN, SectorSize::Bytes4096);
    let a = bench.join("a");
    assert_eq!(bench.read(a, &[0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0]), [0, 0, 0x0f, 0xff, 0, 0, 0x10, 0]);
    let capacity = bench.read(a, &[0x9e, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 32, 0, 0]);
    assert_eq!(capacity[6..14], [0x0f, 0xff, 0, 0, 0x10, 0, 0, 0]);
    let limits = bench.read(a, &[0x12, 1, 0xb0, 0, 64, 0]);
    assert_eq!(limits[6..12], [0, 1, 0, 0, 0x20, 0], "a granularity of one block, and 32 MiB at most");

    let block = [7; 4096];
    bench.ok(a, &cdb(WRITES[1], 3, 1), &block);
    assert_eq!(bench.disk.contents(3 * 4096, 4096), block);
    assert_eq!(bench.read(a, &cdb(READS[1], 3, 1)), block);
    assert_eq!(bench.run(a, &cdb(WRITES[1], 3, 1), &block[..512]).status, Status::CheckCondition);
    assert_eq!(sense(&bench.run(a, &cdb(READS[1], 4096, 1), &[])), (SenseKey::IllegalRequest, 0x2100));

    bench.ok(a, &cdb((0x41, 5, 8), 4, 2), &block);
    assert_eq!(bench.disk.contents(4 * 4096, 8193), [&block[..], &block[..], &[0u8][..]].concat());
    bench.ok(a, &cdb((0x89, 9, 13), 5, 1), &[block, [9; 4096]].concat());
    let unmap = [0, 22, 0, 16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 2, 0, 0, 0, 0];
    bench.ok(a, &[0x42, 0, 0, 0, 0, 0, 0, 0, 24, 0], &unmap);
    assert_eq!(bench.disk.contents(3 * 4096, 3 * 4096), [[0u8; 4096], [0; 4096], [9; 4096]].concat());
}
