//! A front end that never reconnects outlives its server.

use super::*;
use crate::{Handover, Parked, Patience};
use ashlar_guest::{Guest, Request, VhostBackend, VhostUserFrontend};
use ashlar_memory_disk::{Dice, until};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) const PATIENT: Patience = Patience { front_end: LONG, device: LONG };
/// Not a condition to wait for: a server that does something early has this long to show it.
const MOMENT: Duration = Duration::from_millis(100);

impl Rig {
    pub(super) fn hand_over(&self, export: Export, patience: Patience) -> Handover {
        self.runtime.block_on(export.hand_over(patience)).expect("there are descriptors")
    }

    /// Says whether a front end goes on. What is known of it travels as text.
    fn adopt(&self, path: &Path, disk: impl Disk, mut handover: Handover) -> (Export, bool) {
        let text = serde_json::to_string(&handover.parked).expect("plain data");
        handover.parked = serde_json::from_str(&text).expect("as it was written");
        let (export, is_resumed) =
            self.runtime.block_on(Export::adopt(path, Arc::new(disk), handover)).expect("a socket");
        (export, self.runtime.block_on(is_resumed))
    }

    pub(super) fn resume(&self, path: &Path, device: Arc<dyn BlockDevice>, handover: Handover) -> Export {
        let (export, is_resumed) = self.adopt(path, self.fixed(device), handover);
        assert!(is_resumed, "the front end goes on");
        export
    }

    /// Begins a hand-over that has to wait for something.
    fn begin_hand_over(&self, export: Export) -> impl FnOnce() -> Handover {
        let parking = self.runtime.spawn(export.hand_over(PATIENT));
        std::thread::sleep(MOMENT);
        assert!(!parking.is_finished());
        || self.runtime.block_on(parking).expect("no panic").expect("there are descriptors")
    }
}

#[test]
fn every_request_is_done_and_returned_once_however_often_the_server_is_replaced() {
    for (rig, is_modern) in [true, false].into_iter().flat_map(|is_modern| Rig::both().map(|rig| (rig, is_modern))) {
        let (mut dice, disk) = (Dice(5), disk(Completing::Later { seed: 6 }));
        let (mut export, socket) = rig.serve("a", disk.clone());
        let mut guest = Guest::new(2, 64);
        (guest.keeps_inflight, guest.has_event_index) = (is_modern, is_modern);
        guest.connect(&socket).expect("served");
        let (mut written, mut out) = (Vec::new(), [BTreeMap::new(), BTreeMap::new()]);
        for round in 0..40 {
            for (queue, out) in guest.queues.iter_mut().zip(&mut out) {
                let left = if round == 39 { 0 } else { dice.below(20) as usize };
                while out.len() > left {
                    let answer = queue.answer();
                    let block = out.remove(&answer.head).expect("in flight");
                    assert_eq!((answer.status, &disk.contents(block as u64 * 512, 512)), (OK, &written[block]));
                }
                while round < 39 && out.len() < 20 {
                    written.push(dice.bytes(512));
                    let block = written.len() - 1;
                    out.insert(queue.submit(&Request::write(block as u64 * 512, &written[block])), block);
                }
            }
            export = rig.resume(&socket, disk.clone(), rig.hand_over(export, PATIENT));
        }
        let returned: usize = guest.queues.iter().map(|queue| usize::from(queue.used_index())).sum();
        assert_eq!((returned, disk.submitted().len()), (written.len(), written.len()));
    }
}

#[test]
fn what_was_negotiated_stays_and_what_is_said_between_two_servers_is_answered() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    guest.set_config(32, &[1]).expect("writeback");
    assert_eq!(guest.capacity(), 64 * MIB);
    let handover = rig.hand_over(export, PATIENT);
    guest.queues[0].submit(&Request::flush());
    disk.resize(65 * MIB);
    let front = guest.front().clone();
    let asking = std::thread::spawn(move || front.set_owner().expect("acknowledged"));
    std::thread::sleep(MOMENT);
    assert_eq!((asking.is_finished(), disk.submitted()), (false, vec![]));

    let _export = rig.resume(&socket, disk.clone(), handover);
    asking.join().expect("no panic");
    assert_eq!(guest.queues[0].answer().status, OK);
    guest.await_capacity(65 * MIB);
    assert_eq!(guest.config()[32], 1);
    Guest::new(1, 16).connect(&socket).expect_err("the first one is being served");
    guest.reset().expect("reset");
    assert_eq!(guest.run(&Request::flush()).status, OK);
}

#[test]
fn a_successor_keeps_the_record_for_its_own_successor() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (export, socket) = rig.serve("a", disk.clone());
    let (mut guest, held) = (Guest::on(&socket), Held::over(&disk));
    let export = rig.resume(&socket, held.clone(), rig.hand_over(export, PATIENT));
    let heads = [(); 2].map(|()| guest.queues[0].submit(&Request::flush()));
    until("they are at the device", || held.count() == 2);
    held.finish(1);
    assert_eq!(guest.queues[0].answer().head, heads[1]);

    // The device doesn't answer in time, so this one is closed.
    let handover = rig.hand_over(export, Patience { device: Duration::ZERO, ..PATIENT });
    guest.await_end();
    let (_export, is_resumed) = rig.adopt(&socket, rig.fixed(disk), handover);
    assert!(!is_resumed);
    guest.connect(&socket).expect("served");
    assert_eq!(guest.queues[0].answer().head, heads[0]);
}

#[test]
fn queues_that_are_disabled_stopped_or_given_up_stay_so() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::new(4, 16);
    guest.connect(&socket).expect("served");
    guest.front().set_vring_enable(1, false).expect("disabled");
    guest.front().get_vring_base(2).expect("stopped");
    guest.queues[3].offer(16);
    guest.queues[3].kick();
    until("it is given up", || guest.queues[3].has_failed());
    (1..4).for_each(|index| _ = guest.queues[index].submit(&Request::write(0, &[1; 512])));

    let _export = rig.resume(&socket, disk.clone(), rig.hand_over(export, PATIENT));
    assert_eq!((guest.run(&Request::flush()).status, disk.submitted()), (OK, vec!["flush"]));
    guest.front().set_vring_enable(1, true).expect("enabled");
    guest.start(2, 0).expect("started");
    (1..3).for_each(|index| assert_eq!(guest.queues[index].answer().status, OK));
    guest.queues[0].offer(16);
    guest.queues[0].kick();
    until("the successor tells of a fault", || guest.queues[0].has_failed());
}

#[test]
fn a_hand_over_waits_for_a_queue_that_is_being_stopped() {
    let (rig, disk) = (Rig::new(), disk(Completing::WhenReleased));
    let (export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    guest.queues[0].submit(&Request::flush());
    until("it is at the device", || disk.waiting() == 1);
    let front = guest.front().clone();
    let stopping = std::thread::spawn(move || front.get_vring_base(0).expect("a base"));
    std::thread::sleep(MOMENT);
    let handed_over = rig.begin_hand_over(export);
    disk.release();
    let _export = rig.resume(&socket, disk, handed_over());
    assert_eq!((stopping.join().expect("no panic"), guest.queues[0].answer().status), (1, OK));
}

#[test]
fn a_hand_over_waits_for_a_region_that_is_being_replaced() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    let with_the_queue = guest.regions()[1];
    guest.front().remove_mem_region(&with_the_queue).expect("removed");
    let handed_over = rig.begin_hand_over(export);
    guest.front().add_mem_region(&with_the_queue).expect("added");
    let _export = rig.resume(&socket, disk, handed_over());
    assert_eq!(guest.run(&Request::flush()).status, OK);
}

#[test]
fn a_front_end_that_does_not_end_what_it_has_begun_is_closed_and_the_socket_stays() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    let with_the_queue = guest.regions()[1];
    guest.front().remove_mem_region(&with_the_queue).expect("removed");
    let handover = rig.hand_over(export, Patience { front_end: MOMENT, device: Duration::MAX });
    guest.await_end();
    let mut next = UnixStream::connect(&socket).expect("it waits in the backlog");
    let (_export, is_resumed) = rig.adopt(&socket, rig.fixed(disk), handover);
    assert!(!is_resumed);
    assert_served(&mut next);
}

/// `GET_FEATURES` is answered.
fn assert_served(socket: &mut UnixStream) {
    socket.set_read_timeout(Some(LONG)).expect("a socket");
    socket.write_all([1u32, 1, 0].map(u32::to_ne_bytes).as_flattened()).expect("connected");
    socket.read_exact(&mut [0; 20]).expect("a reply");
}

/// Never opens for a new connection, and refuses an old one.
#[derive(Default)]
struct Unwilling {
    is_asked: AtomicBool,
}

impl Disk for Unwilling {
    fn threads(&self) -> Threads {
        unreachable!("it opens no device")
    }

    fn may_migrate(&self) -> bool {
        true
    }

    fn serial(&self) -> Serial {
        SERIAL
    }

    fn open(&self, _: Peer) -> OpenFuture<'_> {
        self.is_asked.store(true, Ordering::SeqCst);
        Box::pin(std::future::pending())
    }

    fn reopen(&self, _: Peer) -> OpenFuture<'_> {
        Box::pin(async { Err(BlockError::Fenced.into()) })
    }
}

#[test]
fn a_front_end_whose_disk_is_still_being_opened_is_served_by_the_successor() {
    let (rig, unwilling) = (Rig::new(), Arc::new(Unwilling::default()));
    let socket = rig.folder.path().join("a");
    let export = rig.runtime.block_on(Export::listen(&socket, unwilling.clone())).expect("a socket");
    let mut early = UnixStream::connect(&socket).expect("a socket");
    until("it is accepted", || unwilling.is_asked.load(Ordering::SeqCst));
    let _export = rig.adopt(&socket, rig.fixed(disk(Completing::AtOnce)), rig.hand_over(export, PATIENT));
    assert_served(&mut early);
}

#[test]
fn a_front_end_is_closed_if_its_disk_is_refused_or_what_it_negotiated_is_not_offered() {
    for is_refused in [true, false] {
        let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
        let (export, socket) = rig.serve("a", disk.clone());
        let mut guest = Guest::on(&socket);
        let mut handover = rig.hand_over(export, PATIENT);
        guest.queues[0].submit(&Request::flush());
        let (_export, is_resumed) = if is_refused {
            rig.adopt(&socket, Unwilling::default(), handover)
        } else {
            // As a later version might write it.
            let mut parked = serde_json::to_value(&handover.parked).expect("plain data");
            parked["front_end"]["features"] = (guest.features | 1 << 34).into();
            handover.parked = serde_json::from_value::<Parked>(parked).expect("of the same shape");
            rig.adopt(&socket, rig.fixed(disk.clone()), handover)
        };
        guest.await_end();
        assert_eq!((is_resumed, disk.submitted(), guest.queues[0].used_index()), (false, vec![], 0));
    }
}

#[test]
fn a_front_end_whose_device_is_fenced_meanwhile_is_not_handed_over() {
    let rig = Rig::new();
    let held = Held::over(&disk(Completing::AtOnce));
    let (export, socket) = rig.serve("a", held.clone());
    let mut guest = Guest::on(&socket);
    guest.queues[0].submit(&Request::flush());
    until("it is at the device", || held.count() == 1);
    let handed_over = rig.begin_hand_over(export);
    held.answer(0, Err(BlockError::Fenced));
    assert!(!handed_over().parked.has_front_end());
    guest.await_end();
    assert_eq!(guest.queues[0].answer().status, IOERR);
}
