//! Guests and front ends that break the rules harm only themselves.

use super::*;
use ashlar_guest::{Descriptor, Guest, INDIRECT, NEXT, Queue, Request, VhostBackend, WRITE};
use ashlar_memory_disk::{Dice, until};
use std::io::Write;
use std::os::unix::net::UnixStream;

const NOWHERE: u64 = 1 << 40;
/// In the guest's spare memory.
const TABLE: u64 = 4096;

fn offer(queue: &mut Queue, chain: &[Descriptor]) {
    queue.describe(0, chain);
    queue.offer(0);
    queue.kick();
}

#[test]
fn a_queue_with_a_faulty_chain_is_given_up_until_it_is_reset() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (_export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::new(2, 16);
    guest.connect(&socket).expect("served");
    let status = (guest.queues[1].status(0), 1, WRITE, 0);
    guest.queues[1].put_table(TABLE, &[(0, 16, NEXT, 0), (TABLE, 16, INDIRECT, 0), (0, 16, NEXT, 1), status]);
    let chains: [(&str, &[Descriptor]); 13] = [
        ("a loop", &[(0, 16, NEXT, 1), (0, 0, NEXT, 0)]),
        ("a loop in a table", &[(TABLE, u32::MAX - 15, INDIRECT, 0)]),
        ("an index beyond the queue", &[(0, 16, NEXT, 16)]),
        ("an index beyond a table", &[(TABLE + 32, 16, INDIRECT, 0)]),
        ("a table in a table", &[(TABLE + 16, 16, INDIRECT, 0)]),
        ("a table of half a descriptor more", &[(TABLE + 32, 40, INDIRECT, 0)]),
        ("a table with a successor", &[(TABLE + 32, 32, INDIRECT | NEXT, 1), status]),
        ("an empty table", &[(TABLE, 0, INDIRECT, 0)]),
        ("a table outside of memory", &[(NOWHERE, 32, INDIRECT, 0)]),
        ("no status", &[(0, 16, 0, 0)]),
        ("a status outside of memory", &[(0, 16, NEXT, 1), (NOWHERE, 1, WRITE, 0)]),
        ("a buffer around the end of addresses", &[(0, 16, NEXT, 1), (u64::MAX, 513, WRITE, 0)]),
        ("the wrong order", &[(512, 1, NEXT | WRITE, 1), (0, 16, 0, 0)]),
    ];
    let check = |guest: &mut Guest, what: &str| {
        until(what, || guest.queues[1].has_failed());
        guest.queues[1].submit(&Request::write(0, &[1; 512]));
        assert_eq!(guest.run(&Request::flush()).status, OK, "the other queue, after {what}");
        assert_eq!((guest.queues[1].used_index(), disk.submitted()), (0, vec!["flush"]), "{what}");
        guest.reset().expect("reset");
    };
    for (what, chain) in chains {
        offer(&mut guest.queues[1], chain);
        check(&mut guest, what);
    }
    guest.queues[1].offer(16);
    guest.queues[1].kick();
    check(&mut guest, "a head beyond the queue");
    guest.queues[1].advance(17);
    guest.queues[1].kick();
    check(&mut guest, "more available than the queue holds");
    guest.queues[1].submit(&Request::flush());
    assert_eq!(guest.queues[1].answer().status, OK);
}

#[test]
fn a_head_that_is_in_flight_is_not_taken_again() {
    let (rig, disk) = (Rig::new(), disk(Completing::WhenReleased));
    let (_export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    let queue = &mut guest.queues[0];
    let head = queue.submit(&Request::flush());
    queue.offer(head);
    queue.kick();
    until("the queue is given up", || queue.has_failed());
    assert_eq!(disk.release(), 1);
    assert_eq!(queue.answer().status, OK);
}

#[test]
fn buffers_that_are_huge_or_nowhere_fail_their_request() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (_export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    let queue = &mut guest.queues[0];
    let (read, write, status) = ((0, 16, NEXT, 1), (16, 16, NEXT, 1), (queue.status(0), 1, WRITE, 0));
    queue.put(0, &[Request::read(0, 0).header(), Request::write(0, &[]).header()].concat());
    let chains: [&[Descriptor]; 6] = [
        &[(NOWHERE, 16, NEXT, 1), status],
        &[(0, 8, NEXT, 1), status],
        &[write, (512, 512, NEXT, 2), (NOWHERE, 512, NEXT, 3), status],
        &[write, (0, 48 << 20, NEXT, 2), status],
        &[read, (0, 1 << 31, NEXT | WRITE, 2), (0, (1 << 31) + 512, NEXT | WRITE, 3), status],
        &[read, (NOWHERE, 512, NEXT | WRITE, 2), status],
    ];
    for chain in chains {
        offer(queue, chain);
        assert_eq!(queue.answer().status, IOERR, "{chain:?}");
    }
    assert_eq!(disk.submitted(), ["read"], "the last one");
}

#[test]
fn what_a_guest_has_at_the_device_is_bounded_and_the_rest_waits_its_turn() {
    // 1,364 small requests, and 10 GiB of reads that all name the same memory.
    for (queues, len, bound) in [(4, 512, 1024), (1, 30 << 20, 2)] {
        let rig = Rig::new();
        let held = Held::over(&disk(Completing::AtOnce));
        let (_export, socket) = rig.serve("a", held.clone());
        let mut guest = Guest::new(queues, 1024);
        for queue in &mut guest.queues {
            for head in (0..1022).step_by(3) {
                let (header, status) = (queue.header(head), queue.status(head));
                queue.describe(
                    head,
                    &[(header, 16, NEXT, head + 1), (0, len, NEXT | WRITE, head + 2), (status, 1, WRITE, 0)],
                );
                queue.offer(head);
            }
        }
        guest.connect(&socket).expect("served");
        until("the bound is reached", || held.count() >= bound);
        for _ in 0..queues * 341 {
            until("there is another", || held.count() > 0);
            assert!(held.count() <= bound);
            held.answer(0, Err(BlockError::NoSpace));
        }
        guest.queues.iter_mut().for_each(|queue| (0..341).for_each(|_| assert_eq!(queue.answer().status, IOERR)));
    }
}

#[test]
fn random_descriptors_leave_the_server_and_its_other_guests_alone() {
    let (rig, mut dice) = (Rig::new(), Dice(7));
    let (exports, other) =
        (rig.serve("a", disk(Completing::Later { seed: 8 })), rig.serve("b", disk(Completing::AtOnce)));
    let (mut guest, mut neighbour) = (Guest::new(1, 8), Guest::on(&other.1));
    guest.connect(&exports.1).expect("served");
    let mut returned = 0;
    for _ in 0..400 {
        let queue = &mut guest.queues[0];
        let mut pick = |from: &[u64]| from[dice.below(from.len() as u64) as usize];
        let header =
            Request { kind: pick(&[0, 1, 4, 8, 11, 13]) as u32, sector: pick(&[0, 9, !0]), ..Request::flush() };
        queue.put(0, &header.header());
        let mut descriptor = |_| {
            let address = pick(&[0, 0, 0, 512, TABLE, (96 << 20) - 8, NOWHERE, !0]);
            let len = pick(&[0, 1, 16, 16, 32, 512, 513, u32::MAX.into()]);
            (address, len as u32, pick(&[1, 1, 1, 2, 2, 3, 4, 7]) as u16, pick(&[0, 1, 2, 3, 4, 5, 6, 8]) as u16)
        };
        queue.put_table(TABLE, &(0..8).map(&mut descriptor).collect::<Vec<_>>());
        offer(queue, &(0..8).map(&mut descriptor).collect::<Vec<_>>());
        until("it is answered or given up", || queue.used_index() == 1 || queue.has_failed());
        returned += queue.used_index();
        guest.reset().expect("reset");
        assert_eq!(neighbour.run(&Request::flush()).status, OK);
    }
    assert!((40..360).contains(&returned), "{returned} of 400 were answered: the dice should find both ends");
}

#[test]
fn a_front_end_that_asks_for_the_impossible_loses_its_connection_and_nothing_more() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mistakes: [fn(&mut Guest) -> bool; 6] = [
        |guest| guest.front().set_features(1 << 34 | 1 << 30).is_err(),
        |guest| guest.front().set_vring_num(256, 16).is_err(),
        |guest| guest.start(0, 0).is_err(),
        |guest| {
            // Whoever touched its end would get SIGBUS.
            let mut regions = guest.regions();
            regions[1].memory_size += 4096;
            guest.front().set_mem_table(&regions).is_err()
        },
        |guest| {
            let region = guest.regions()[0];
            guest.front().set_mem_table(&[region, region]).is_err()
        },
        |guest| {
            // The queue begins in it, and doesn't end there.
            let mut regions = guest.regions();
            regions[1].memory_size = (32 << 20) + (20 << 10) + 8;
            guest.front().set_mem_table(&regions).is_ok() && guest.start(0, 0).is_err()
        },
    ];
    for (index, mistake) in mistakes.into_iter().enumerate() {
        let mut guest = Guest::new(1, 16);
        guest.greet(&socket).expect("served");
        assert!(mistake(&mut guest), "mistake {index} is refused");
        guest.await_end();
    }
    assert_eq!(Guest::on(&socket).run(&Request::flush()).status, OK);
}

#[test]
fn a_front_end_that_stops_in_the_midst_of_a_message_holds_nobody_up() {
    let rig = Rig::new();
    let ((export, socket), other) =
        (rig.serve("a", disk(Completing::AtOnce)), rig.serve("b", disk(Completing::AtOnce)));
    let mut stalled = UnixStream::connect(&socket).expect("a socket");
    stalled.write_all(&[1, 0, 0, 0, 1]).expect("written");
    Guest::new(1, 16).connect(&socket).expect_err("the first one is being served");
    assert_eq!(Guest::on(&other.1).run(&Request::flush()).status, OK);
    rig.shutdown(export, Duration::MAX);
}
