use super::*;
use ashlar_memory_disk::{Dice, until};
use ashlar_types::BlockError;

const SECTORS: u64 = (64 << 20) / 512;

#[test]
fn data_arrives_unchanged_in_every_kind_of_transfer() {
    let (target, mut dice) = (Target::new(), Dice(1));
    for (has_digests, pdu_bytes) in [(false, 1 << 20), (true, 1 << 20), (false, 4096), (true, 12_000)] {
        let mut host = target.connect_with("nqn.a", has_digests);
        host.io.queue.pdu_bytes = pdu_bytes;
        for bytes in [512, 4096, 16 << 10, 17 << 10, 1 << 20] {
            let data = dice.bytes(bytes);
            host.io.succeed(Command::write(3, &data)).unwrap();
            assert_eq!(target.memory.device.contents(3 * 512, bytes), data);
            assert_eq!(host.io.succeed(Command::read(3, bytes)).unwrap().data, data);
        }
    }
}

#[test]
fn a_full_queue_of_large_commands_takes_bounded_memory_and_completes() {
    let target = Target::completing(Completing::WhenReleased);
    let (mut host, device) = (target.connect("nqn.a"), &target.memory.device);
    for _ in 0..127 {
        host.io.queue.send(Command::read(0, 1 << 20));
    }
    host.io.flush().unwrap();
    let mut left = 127;
    while left > 0 {
        until("reads reach the device", || device.waiting() >= left.min(8));
        assert_eq!(device.release(), left.min(8));
        for _ in 0..left.min(8) {
            assert_eq!(host.io.wait().unwrap().data.len(), 1 << 20);
            left -= 1;
        }
    }
}

#[test]
fn deallocate_and_write_zeroes_clear_exactly_their_ranges() {
    let target = Target::new();
    let (mut host, device) = (target.connect("nqn.a"), &target.memory.device);
    host.io.succeed(Command::write(0, &[1; 4096])).unwrap();
    assert_eq!(status(&mut host.io, Command::deallocate(&[(0, 1), (SECTORS, 1)])), 0x80);
    host.io.succeed(Command::deallocate(&[(0, 8)]).with(11, 3)).unwrap();
    host.io.succeed(Command::deallocate(&[(1, 1), (2, 0), (3, 2)])).unwrap();
    host.io.succeed(Command::blocks(0x08, 6, 512)).unwrap();
    host.io.succeed(Command::blocks(0x08, 7, 512).with(12, 1 << 25)).unwrap();
    assert_eq!(device.contents(0, 4096), [1, 0, 1, 0, 0, 1, 0, 0].map(|byte| [byte; 512]).as_flattened());
    assert_eq!(device.submitted(), ["write", "discard", "discard", "zeroes kept", "zeroes"]);
}

#[test]
fn a_fused_write_lands_only_with_its_matching_compare() {
    let target = Target::new();
    for capsule_bytes in [4096, 0] {
        let mut host = target.connect("nqn.a");
        host.io.queue.capsule_bytes = capsule_bytes;
        host.io.succeed(Command::write(0, &[1; 8192])).unwrap();
        let mut pair = |first: Command, second: Command| {
            host.io.queue.send(first.fused(1));
            let second = status(&mut host.io, second);
            [host.io.wait().unwrap().status, second]
        };
        let (compare, write) =
            (|lba, byte| Command::compare(lba, &[byte; 1024]), |lba| Command::write(lba, &[2; 1024]));
        assert_eq!(pair(compare(0, 9), write(0).fused(2)), [0x285, 0x09]);
        assert_eq!(pair(compare(0, 1), write(2).fused(2)), [0x02, 0x09]);
        assert_eq!(pair(compare(7, 1), write(7).fused(2)), [0x14, 0x09]);
        assert_eq!(pair(compare(0, 1), Command::read(0, 512)), [0x0a, 0]);
        assert_eq!(pair(compare(0, 1).receiving(2 << 20), write(0).fused(2)), [0x02, 0x0a]);
        assert_eq!(target.memory.device.contents(0, 8192), [1; 8192]);
        assert_eq!(pair(compare(0, 1), write(0).fused(2)), [0, 0]);
        assert_eq!([compare(0, 2), compare(1, 2)].map(|command| status(&mut host.io, command)), [0, 0x285]);
    }
}

#[test]
fn invalid_commands_get_their_status_and_do_not_reach_the_device() {
    let target = Target::new();
    target.memory.with(|state| state.is_read_only = true).unwrap();
    let mut host = target.connect("nqn.a");
    for (command, expected) in [
        (Command::read(SECTORS - 1, 1024), 0x80),
        (Command::read(u64::MAX, 512), 0x80),
        (Command::read(0, 512).with(1, 2), 0x0b),
        (Command::read(0, 512).receiving(1024), 0x0f),
        (Command::read(0, 2 << 20), 0x02),
        (Command::compare(0, &[0; 512]).with(6, 4096), 0x16),
        (Command::write(0, &[1; 512]), 0x20),
        (Command::deallocate(&[(0, 1)]), 0x20),
        (Command::new(0x04), 0x01),
        (Command::enable(), 0x01),
    ] {
        assert_eq!(status(&mut host.io, command.clone()), expected, "{:?}", command.entry);
    }
    assert!(target.memory.device.submitted().is_empty());
}

#[test]
fn device_errors_reach_the_host_but_a_shutdown_does_not() {
    let target = Target::new();
    let (mut host, write) = (target.connect("nqn.a"), || Command::write(0, &[1; 512]));
    let lost = || BlockError::Medium { detail: String::new() };
    for (error, command, expected) in [
        (BlockError::NoSpace, write(), 0x81),
        (lost(), write(), 0x280),
        (BlockError::OutcomeUnknown, write(), 0x280),
        (lost(), Command::read(0, 512), 0x281),
    ] {
        target.memory.device.fail_with(Some(error));
        assert_eq!(status(&mut host.io, command), expected);
    }
    target.memory.device.fail_with(Some(BlockError::ShuttingDown));
    host.io.queue.send(write());
    assert_closed(&mut host.io);
}

#[test]
fn a_resize_is_announced_and_usable_before_that() {
    let target = Target::new();
    let mut host = target.connect("nqn.a");
    target.memory.device.resize(65 << 20);
    assert_eq!(host.answer_event().unwrap(), 0x04);
    assert_eq!(host.admin.succeed(Command::log(0x04, 4096)).unwrap().data[0], 1);
    target.memory.device.resize(66 << 20);
    host.io.succeed(Command::read(66 * 2048 - 1, 512)).unwrap();
    target.memory.device.resize(67 << 20);
    assert_eq!(host.admin.succeed(Command::identify_namespace()).unwrap().data[..8], (67 * 2048u64).to_le_bytes());
}
