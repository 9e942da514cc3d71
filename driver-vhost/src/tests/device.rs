//! What a guest that keeps the rules gets.

use super::*;
use ashlar_guest::{Guest, INDIRECT, NEXT, Request, SPARE_BYTES, VhostBackend, VhostUserFrontend, WRITE};
use ashlar_memory_disk::{Dice, until};
use bytes::Bytes;

#[test]
fn each_kind_of_request_reaches_the_device() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (_export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    for request in [
        Request::write(512, &[7; 16384]),
        Request::discard(1024, 512),
        Request::zeroes(2048, 512, false),
        Request::zeroes(3072, 512, true),
        Request::flush(),
    ] {
        assert_eq!(guest.run(&request).status, OK, "{request:?}");
    }
    let read = guest.run(&Request::read(0, 4096));
    assert_eq!((read.status, read.data), (OK, [[0; 512], [7; 512]].concat().repeat(4)));
    assert_eq!(disk.submitted(), ["write", "discard", "zeroes kept", "zeroes", "flush", "read"]);
    assert_eq!(guest.run(&Request::identify()).data, SERIAL.0);
    assert_eq!(guest.run(&Request { kind: 99, ..Request::flush() }).status, 2);
    disk.fail_with(Some(BlockError::NoSpace));
    assert_eq!(guest.run(&Request::write(0, &[1; 512])).status, IOERR);
}

#[test]
fn a_read_only_disk_says_so_and_is_not_asked_to_write() {
    const RO: u64 = 1 << 5;
    let (rig, read_only) = (Rig::new(), MemoryDevice::new(MIB, true, Completing::AtOnce));
    let (exports, other) = (rig.serve("a", read_only.clone()), rig.serve("b", disk(Completing::AtOnce)));
    let mut guest = Guest::on(&exports.1);
    assert_eq!((guest.features & RO, Guest::on(&other.1).features & RO), (RO, 0));
    for request in [Request::write(0, &[1; 512]), Request::discard(0, 512), Request::zeroes(0, 512, false)] {
        assert_eq!(guest.run(&request).status, IOERR);
    }
    assert_eq!(guest.run(&Request::read(0, 512)).status, OK);
    assert_eq!(read_only.submitted(), ["read"]);
}

#[test]
fn the_write_cache_flag_is_all_that_a_guest_can_configure() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mut guest = Guest::on(&socket);
    assert_eq!((guest.capacity(), guest.config()[32]), (64 * MIB, 0));
    guest.set_config(32, &[1]).expect("writeback");
    assert_eq!(guest.config()[32], 1);
    guest.set_config(0, &[0xff; 8]).expect_err("the capacity");
}

#[test]
fn a_new_size_is_announced_also_if_it_came_between_two_connections() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (_export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    assert_eq!(guest.capacity(), 64 * MIB);
    assert_eq!(guest.run(&Request::read(64 * MIB, 512)).status, IOERR);
    disk.resize(65 * MIB);
    guest.await_capacity(65 * MIB);
    assert_eq!(guest.run(&Request::read(64 * MIB, 512)).status, OK);
    guest.disconnect();
    disk.resize(66 * MIB);
    guest.connect(&socket).expect("served");
    guest.await_capacity(66 * MIB);
}

#[test]
fn queues_are_served_side_by_side_with_and_without_event_indexes() {
    for (rig, has_event_index) in [true, false].into_iter().flat_map(|has| Rig::both().map(|rig| (rig, has))) {
        let mut dice = Dice(1);
        let (_export, socket) = rig.serve("a", disk(Completing::Later { seed: 2 }));
        let mut guest = Guest::new(4, 32);
        guest.has_event_index = has_event_index;
        guest.connect(&socket).expect("served");
        for _ in 0..20 {
            let blocks: Vec<Vec<u8>> = (0..40).map(|_| dice.bytes(512)).collect();
            for (index, block) in blocks.iter().enumerate() {
                guest.queues[index % 4].submit(&Request::write(index as u64 * 512, block));
            }
            (0..40).for_each(|index| assert_eq!(guest.queues[index % 4].answer().status, OK));
            assert_eq!(guest.run(&Request::read(0, 40 * 512)).data, blocks.concat());
        }
    }
}

#[test]
fn a_request_may_be_divided_among_descriptors_in_any_way() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let held = Held::over(&disk);
    let (_export, socket) = rig.serve("a", held.clone());
    let mut guest = Guest::on(&socket);
    let (queue, data) = (&mut guest.queues[0], Dice(3).bytes(1024));
    // The header in two pieces, the second together with data, across two regions; the rest in an indirect table.
    let at = SPARE_BYTES / 2 - 100;
    queue.put(at, &[Request::write(512, &[]).header(), data.clone()].concat());
    queue.describe(0, &[(at, 5, NEXT, 9)]);
    queue.describe(9, &[(4096, 48, INDIRECT, 0)]);
    queue.put_table(4096, &[(at + 5, 511, NEXT, 2), (queue.status(0), 1, WRITE, 0), (at + 516, 524, NEXT, 1)]);
    queue.offer(0);
    queue.kick();
    until("it is at the device", || held.count() == 1);
    queue.put(at + 16, &[0; 1024]);
    held.finish(0);
    assert_eq!((queue.answer().status, disk.contents(512, 1024)), (OK, data.clone()), "as it was when it was taken");
    // The status in one buffer with data, which the device gives in pieces of its own.
    queue.put(0, &Request::read(0, 0).header());
    queue.put(9000, &[0xff; 325]);
    queue.describe(0, &[(0, 16, NEXT, 1), (at, 700, NEXT | WRITE, 2), (9000, 325, WRITE, 0)]);
    queue.offer(0);
    queue.kick();
    until("it is at the device", || held.count() == 1);
    held.answer(0, Ok(BlockReply::Data(data.chunks(300).map(Bytes::copy_from_slice).collect())));
    assert_eq!(queue.answer().data.len(), 1024);
    assert_eq!([queue.get(at, 700), queue.get(9000, 325)].concat(), [data, vec![OK]].concat());
}

#[test]
fn a_queue_stops_when_its_requests_are_returned_and_goes_on_from_there() {
    let (rig, disk) = (Rig::new(), disk(Completing::WhenReleased));
    let (_export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    (0..3).for_each(|_| _ = guest.queues[0].submit(&Request::flush()));
    until("they are at the device", || disk.waiting() == 3);
    let front = guest.front().clone();
    let stopping = std::thread::spawn(move || front.get_vring_base(0).expect("a base"));
    // Not a condition to wait for: a server that answers early has this long to show it.
    std::thread::sleep(Duration::from_millis(100));
    assert!(!stopping.is_finished());
    disk.release();
    assert_eq!((stopping.join().expect("no panic"), guest.queues[0].used_index()), (3, 3));
    guest.queues[0].submit(&Request::flush());
    guest.start(0, 3).expect("started");
    until("the new one is at the device", || disk.release() == 1);
    (0..4).for_each(|_| assert_eq!(guest.queues[0].answer().status, OK));
}

#[test]
fn memory_may_come_and_go_while_a_queue_runs() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mut guest = Guest::on(&socket);
    let read_to_first_region = |guest: &mut Guest| {
        let queue = &mut guest.queues[0];
        queue.put(queue.header(0), &Request::read(0, 0).header());
        queue.describe(0, &[(queue.header(0), 16, NEXT, 1), (0, 512, NEXT | WRITE, 2), (queue.status(0), 1, WRITE, 0)]);
        queue.offer(0);
        queue.kick();
        queue.answer().status
    };
    let first = guest.regions()[0];
    guest.front().remove_mem_region(&first).expect("removed");
    assert_eq!(read_to_first_region(&mut guest), IOERR);
    guest.front().add_mem_region(&first).expect("added");
    assert_eq!(read_to_first_region(&mut guest), OK);
}
