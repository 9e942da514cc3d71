//! A guest outlives its server.

use super::*;
use crate::ring::InflightRegion;
use ashlar_guest::{Guest, Request, VhostBackend, VhostUserFrontend};
use ashlar_memory_disk::{Dice, until};
use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::AsRawFd;
use vhost::vhost_user::message::VhostUserInflight;

#[test]
fn a_successor_does_what_was_left_in_the_order_in_which_it_came_and_nothing_else() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let old = Held::over(&disk);
    let (export, socket) = rig.serve("a", old.clone());
    let mut guest = Guest::on(&socket);
    let write = |guest: &mut Guest, byte| guest.queues[0].submit(&Request::write(0, &[byte; 512]));
    let heads = [1, 2, 3, 4].map(|byte| write(&mut guest, byte));
    until("they are at the device", || old.count() == 4);
    old.finish(2);
    old.finish(0);
    assert_eq!([(); 2].map(|()| guest.queues[0].answer().head), [heads[2], heads[0]]);
    // The lowest head, and the youngest request.
    assert_eq!(write(&mut guest, 5), heads[0]);
    until("it is at the device", || old.count() == 3);
    rig.shutdown(export, Duration::ZERO);
    guest.await_end();
    let unseen = write(&mut guest, 6);
    (0..3).for_each(|_| old.answer(0, Err(BlockError::NoSpace)));
    disk.submitted();

    let _export = rig.serve("a", disk.clone());
    guest.connect(&socket).expect("served");
    let answers = [(); 4].map(|()| guest.queues[0].answer()).map(|answer| (answer.head, answer.status));
    assert_eq!(answers, [heads[1], heads[3], heads[0], unseen].map(|head| (head, OK)));
    assert_eq!(guest.run(&Request::read(0, 512)).data, [6; 512]);
    assert_eq!(disk.submitted(), ["write", "write", "write", "write", "read"]);
}

#[test]
fn every_request_is_returned_once_however_often_the_server_dies() {
    Rig::both().iter().for_each(write_through_crashes);
}

fn write_through_crashes(rig: &Rig) {
    let (mut dice, disk) = (Dice(5), disk(Completing::Later { seed: 6 }));
    let mut guest = Guest::new(2, 64);
    let (mut written, mut out) = (Vec::new(), [BTreeMap::new(), BTreeMap::new()]);
    for round in 0..60 {
        let (export, socket) = rig.serve("a", disk.clone());
        guest.connect(&socket).expect("served");
        for (queue, out) in guest.queues.iter_mut().zip(&mut out) {
            let left = if round == 59 { 0 } else { dice.below(20) as usize };
            while out.len() > left {
                let answer = queue.answer();
                let block = out.remove(&answer.head).expect("in flight");
                assert_eq!((answer.status, &disk.contents(block as u64 * 512, 512)), (OK, &written[block]));
            }
            while round < 59 && out.len() < 20 {
                written.push(dice.bytes(512));
                let block = written.len() - 1;
                out.insert(queue.submit(&Request::write(block as u64 * 512, &written[block])), block);
            }
        }
        rig.shutdown(export, Duration::ZERO);
        guest.await_end();
    }
    let returned: usize = guest.queues.iter().map(|queue| usize::from(queue.used_index())).sum();
    assert_eq!(returned, written.len());
}

#[test]
fn an_orderly_end_returns_what_is_in_flight_so_that_no_record_is_needed() {
    let (rig, disk) = (Rig::new(), disk(Completing::WhenReleased));
    let (export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::new(1, 16);
    guest.keeps_inflight = false;
    guest.connect(&socket).expect("served");
    guest.queues[0].submit(&Request::flush());
    until("it is at the device", || disk.waiting() == 1);
    let ending = rig.runtime.spawn(export.shutdown(LONG));
    until("the socket is gone", || !socket.exists());
    disk.release();
    guest.await_end();
    assert_eq!(guest.queues[0].answer().status, OK);
    rig.runtime.block_on(ending).expect("no panic");
    let _export = rig.serve("a", super::disk(Completing::AtOnce));
    guest.connect(&socket).expect("served");
    assert_eq!(guest.run(&Request::flush()).status, OK);
}

#[test]
fn a_device_that_shuts_down_is_a_pause_and_one_that_is_fenced_an_error() {
    for (error, status) in [(BlockError::ShuttingDown, OK), (BlockError::Fenced, IOERR)] {
        let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
        let (_export, socket) = rig.serve("a", disk.clone());
        let mut guest = Guest::on(&socket);
        disk.fail_with(Some(error));
        guest.queues[0].submit(&Request::write(0, &[1; 512]));
        guest.await_end();
        disk.fail_with(None);
        guest.connect(&socket).expect("served");
        assert_eq!(guest.queues[0].answer().status, status);
        assert_eq!(guest.run(&Request::read(0, 512)).data, [u8::from(status == OK); 512]);
    }
}

#[test]
fn one_front_end_is_served_at_a_time_and_the_next_when_the_device_is_done_with_the_last() {
    let rig = Rig::new();
    let held = Held::over(&disk(Completing::AtOnce));
    let (_export, socket) = rig.serve("a", held.clone());
    let mut first = Guest::on(&socket);
    Guest::new(1, 16).connect(&socket).expect_err("refused");
    first.queues[0].submit(&Request::flush());
    until("it is at the device", || held.count() == 1);
    first.disconnect();
    let second = std::thread::spawn(move || Guest::on(&socket));
    // Not a condition to wait for: a server that answers early has this long to show it.
    std::thread::sleep(Duration::from_millis(100));
    assert!(!second.is_finished());
    held.finish(0);
    second.join().expect("served");
}

/// Kills a server that has requests of two queues in flight, and checks that its successor finds them in `region`.
fn replay_from(queue_size: u16, region: impl FnOnce(&mut Guest) -> (VhostUserInflight, File)) {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (old, mut guest) = (Held::over(&disk), Guest::new(2, queue_size));
    let (export, socket) = rig.serve("a", old.clone());
    guest.greet(&socket).expect("served");
    let ((shape, file), memory) = (region(&mut guest), guest.regions());
    let start = |guest: &mut Guest| {
        guest.front().set_inflight_fd(&shape, file.as_raw_fd()).expect("mapped");
        guest.front().set_mem_table(&memory).expect("mapped");
        (0..2).for_each(|queue| guest.start(queue, guest.queues[queue].used_index()).expect("started"));
    };
    start(&mut guest);
    let left = [0, 1].map(|queue| {
        let mut heads: Vec<u16> = (0..10).map(|_| guest.queues[queue].submit(&Request::flush())).collect();
        until("they are at the device", || old.count() == queue * 9 + 10);
        // Out of order, so that the used ring does not tell which are left.
        old.finish(queue * 9 + 9);
        assert_eq!(Some(guest.queues[queue].answer().head), heads.pop());
        heads
    });
    rig.shutdown(export, Duration::ZERO);
    guest.await_end();

    let _export = rig.serve("a", disk);
    guest.greet(&socket).expect("served");
    start(&mut guest);
    for (queue, heads) in guest.queues.iter_mut().zip(left) {
        assert_eq!(Vec::from_iter(heads.iter().map(|_| queue.answer().head)), heads);
    }
}

#[test]
fn queues_that_are_larger_than_the_front_end_announced_are_served_and_replayed() {
    replay_from(128, |guest| guest.front().get_inflight_fd(&VhostUserInflight::new(0, 0, 2, 4)).expect("a region"));
}

#[test]
fn the_shorter_region_of_an_older_gateway_is_still_used() {
    let (file, bytes) = (tempfile::tempfile().expect("a file"), InflightRegion::bytes(2, 128));
    file.set_len(bytes).expect("resized");
    replay_from(128, |_| (VhostUserInflight::new(bytes, 0, 2, 128), file));
}
