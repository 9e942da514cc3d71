//! Queues on several threads, and polled queues.

use super::handover::PATIENT;
use super::*;
use ashlar_guest::{Guest, Request, VhostBackend};
use ashlar_memory_disk::until;
use std::path::Path;

/// Polling for this long does not end during a test.
const ENDLESS: Duration = Duration::from_secs(3600);

fn connect(socket: &Path, has_event_index: bool) -> Guest {
    let mut guest = Guest::new(2, 16);
    guest.has_event_index = has_event_index;
    guest.connect(socket).expect("served");
    guest
}

/// Runs a request, and returns whether the guest had to notify the device.
fn kicks(guest: &mut Guest, queue: usize) -> bool {
    // This reply waits for the end of the workers' turns.
    guest.config();
    let queue = &mut guest.queues[queue];
    queue.add(&Request::flush());
    let has_kicked = queue.kick();
    assert_eq!(queue.answer().status, OK);
    has_kicked
}

#[test]
fn a_queue_is_served_while_the_thread_of_another_is_blocked() {
    let rig = Rig::with(2, Duration::ZERO);
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mut guest = connect(&socket, true);
    assert_eq!(guest.run(&Request::flush()).status, OK);
    let (release, released) = std::sync::mpsc::sync_channel(0);
    rig.runtime.spawn(async move { released.iter().count() });
    release.send(()).expect("the first thread is blocked");
    guest.queues[1].submit(&Request::flush());
    assert_eq!(guest.queues[1].answer().status, OK);
}

#[test]
fn a_fence_that_one_thread_sees_ends_the_connection_after_the_requests_of_all() {
    let (rig, held) = (Rig::with(3, Duration::ZERO), Held::over(&disk(Completing::AtOnce)));
    let (_export, socket) = rig.serve("a", held.clone());
    let mut guest = connect(&socket, true);
    for (queue, count) in guest.queues.iter_mut().zip(1..=2) {
        queue.submit(&Request::flush());
        until("it is at the device", || held.count() == count);
    }
    held.answer(1, Err(BlockError::Fenced));
    assert_eq!(guest.queues[1].answer().status, IOERR);
    held.finish(0);
    assert_eq!(guest.queues[0].answer().status, OK);
    guest.await_end();
}

#[test]
fn all_threads_know_a_new_size_once_the_guest_has_read_it() {
    let (rig, disk) = (Rig::with(2, Duration::ZERO), disk(Completing::AtOnce));
    let (_export, socket) = rig.serve("a", disk.clone());
    let mut guest = connect(&socket, true);
    disk.resize(65 * MIB);
    assert_eq!(guest.capacity(), 65 * MIB);
    guest.queues[1].submit(&Request::read(64 * MIB, 512));
    assert_eq!(guest.queues[1].answer().status, OK);
}

#[test]
fn a_polled_queue_needs_no_kicks_and_a_successor_that_does_not_poll_asks_for_them_again() {
    for has_event_index in [true, false] {
        let (polling, sleeping, disk) = (Rig::with(2, ENDLESS), Rig::new(), disk(Completing::AtOnce));
        let (export, socket) = polling.serve("a", disk.clone());
        let mut guest = connect(&socket, has_event_index);
        for queue in 0..2 {
            kicks(&mut guest, queue);
            assert!((0..20).all(|_| !kicks(&mut guest, queue)));
        }
        assert_eq!(guest.front().get_vring_base(0).expect("stopped"), 21);
        let _export = sleeping.resume(&socket, disk, polling.hand_over(export, PATIENT));
        until("the guest kicks", || kicks(&mut guest, 1));
    }
}

#[test]
fn an_idle_queue_asks_for_kicks_again() {
    for has_event_index in [true, false] {
        let rig = Rig::with(1, Duration::from_micros(200));
        let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
        let mut guest = connect(&socket, has_event_index);
        for _ in 0..5 {
            until("the guest kicks", || kicks(&mut guest, 0));
        }
    }
}
