//! Live migration: the dirty log, and a guest that continues at another server.

use super::handover::PATIENT;
use super::*;
use ashlar_guest::{Guest, NEXT, Request, VhostBackend, VhostUserFrontend, WRITE};
use ashlar_memory_disk::until;
use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use vhost::{VhostUserDirtyLogRegion, VhostUserMemoryRegionInfo};
use vm_memory::GuestMemoryBackend;

const PAGE: u64 = 4096;
/// Of the bitmap in its file.
const LOG_OFFSET: u64 = 64 << 10;

/// The front end's side of a dirty log.
struct Log {
    file: File,
    bytes: u64,
}

impl Log {
    fn covering(memory_bytes: u64) -> Log {
        let log = Log { file: tempfile::tempfile().expect("a file"), bytes: memory_bytes / PAGE / 8 };
        log.file.set_len(LOG_OFFSET + log.bytes).expect("resized");
        log
    }

    /// Starts logging in QEMU's order.
    fn start(guest: &mut Guest) -> Log {
        let log = Log::covering(memory_end(guest));
        log.send(guest).expect("accepted");
        guest.set_logging(true).expect("accepted");
        log
    }

    fn send(&self, guest: &mut Guest) -> vhost::Result<()> {
        let (mmap_size, mmap_handle) = (self.bytes, self.file.as_raw_fd());
        guest.front().set_log_base(0, Some(VhostUserDirtyLogRegion { mmap_size, mmap_offset: LOG_OFFSET, mmap_handle }))
    }

    /// Returns the marked pages, and clears them.
    fn take(&self, guest: &mut Guest) -> BTreeSet<u64> {
        // The used ring is marked after the guest can see it. This reply waits for the end of the server's turn.
        guest.config();
        let mut bitmap = vec![0; self.bytes as usize];
        self.file.read_exact_at(&mut bitmap, LOG_OFFSET).expect("read");
        self.file.write_all_at(&vec![0; bitmap.len()], LOG_OFFSET).expect("written");
        (0..self.bytes * 8).filter(|page| bitmap[*page as usize / 8] & (1 << (page % 8)) != 0).collect()
    }
}

fn memory_end(guest: &Guest) -> u64 {
    guest.memory.last_addr().0 + 1
}

/// Returns the pages of these addresses, and of the first queue's first status byte and used ring.
fn completion_pages(guest: &Guest, data: &[u64]) -> BTreeSet<u64> {
    let queue = &guest.queues[0];
    data.iter().chain(&[queue.status(0), queue.used_log_address]).map(|address| address / PAGE).collect()
}

fn assert_a_read_is_logged(guest: &mut Guest, log: &Log) {
    assert_eq!(guest.run(&Request::read(0, 512)).status, OK);
    assert_eq!(log.take(guest), completion_pages(guest, &[guest.queues[0].buffer(0)]));
}

#[test]
fn exactly_the_written_pages_are_marked_while_logging_is_on() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mut guest = Guest::on(&socket);
    let (log, buffer) = (Log::start(&mut guest), guest.queues[0].buffer(0));
    for (request, status, data) in [
        (Request::read(0, 4608), OK, &[buffer, buffer + PAGE][..]),
        (Request::identify(), OK, &[buffer]),
        (Request::write(0, &[1; 512]), OK, &[]),
        (Request::read(64 * MIB, 512), IOERR, &[]),
    ] {
        assert_eq!(guest.run(&request).status, status);
        assert_eq!(log.take(&mut guest), completion_pages(&guest, data), "{request:?}");
    }
    guest.set_logging(false).expect("accepted");
    log.take(&mut guest);
    assert_eq!(guest.run(&Request::read(0, 512)).status, OK);
    assert_eq!(log.take(&mut guest), BTreeSet::new());
    guest.set_logging(true).expect("accepted");
    assert_a_read_is_logged(&mut guest, &log);
}

#[test]
fn the_queues_of_all_threads_are_logged() {
    let rig = Rig::with(2, LONG);
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mut guest = Guest::new(2, 16);
    guest.connect(&socket).expect("served");
    let log = Log::start(&mut guest);
    let queue = &mut guest.queues[1];
    queue.submit(&Request::read(0, 512));
    assert_eq!(queue.answer().status, OK);
    let written = [queue.buffer(0), queue.status(0), queue.used_log_address].map(|address| address / PAGE);
    assert!(log.take(&mut guest).is_superset(&written.into()));
}

#[test]
fn scattered_buffers_are_marked_even_if_the_last_one_leaves_the_memory() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mut guest = Guest::on(&socket);
    let log = Log::start(&mut guest);
    for (last, status) in [(MIB, OK), (memory_end(&guest) - 1, IOERR)] {
        let queue = &mut guest.queues[0];
        queue.put(queue.header(0), &Request::read(0, 0).header());
        queue.describe(0, &[(queue.header(0), 16, NEXT, 1), (PAGE - 1, 512, NEXT | WRITE, 2)]);
        queue.describe(2, &[(last, 512, NEXT | WRITE, 3), (queue.status(0), 1, WRITE, 0)]);
        queue.offer(0);
        queue.kick();
        assert_eq!(queue.answer().status, status);
        assert_eq!(log.take(&mut guest), completion_pages(&guest, &[0, PAGE, last]));
    }
}

#[test]
fn a_request_that_was_in_flight_when_logging_started_is_marked() {
    let rig = Rig::new();
    let held = Held::over(&disk(Completing::AtOnce));
    let (_export, socket) = rig.serve("a", held.clone());
    let mut guest = Guest::on(&socket);
    guest.queues[0].submit(&Request::read(0, 512));
    until("it is at the device", || held.count() == 1);
    let log = Log::start(&mut guest);
    held.finish(0);
    assert_eq!(guest.queues[0].answer().status, OK);
    assert_eq!(log.take(&mut guest), completion_pages(&guest, &[guest.queues[0].buffer(0)]));
}

#[test]
fn avail_event_is_marked_at_the_log_address_of_the_used_ring() {
    let (rig, disk) = (Rig::new(), disk(Completing::WhenReleased));
    let (_export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    // Outside of the memory, with only avail_event on the second page.
    let event = memory_end(&guest) + PAGE;
    guest.queues[0].used_log_address = event - (4 + 128 * 8);
    let log = Log::covering(event + MIB);
    log.send(&mut guest).expect("accepted");
    guest.set_logging(true).expect("accepted");
    guest.queues[0].submit(&Request::flush());
    until("it is at the device", || disk.waiting() == 1);
    assert!(log.take(&mut guest).contains(&(event / PAGE)));
}

#[test]
fn a_larger_log_replaces_the_old_one_and_allows_more_memory() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mut guest = Guest::on(&socket);
    let (old, new) = (Log::start(&mut guest), Log::covering(memory_end(&guest) + MIB));
    new.send(&mut guest).expect("accepted");
    plug_memory(&mut guest).expect("covered");
    old.take(&mut guest);
    new.take(&mut guest);
    assert_a_read_is_logged(&mut guest, &new);
    assert_eq!(old.take(&mut guest), BTreeSet::new());
}

fn plug_memory(guest: &mut Guest) -> vhost::Result<()> {
    let (guest_phys_addr, first) = (memory_end(guest), guest.regions()[0]);
    guest.front().add_mem_region(&VhostUserMemoryRegionInfo { guest_phys_addr, memory_size: MIB, ..first }).map(drop)
}

#[test]
fn a_log_that_cannot_hold_every_mark_ends_the_connection() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let assert_refused = |what: &str, attempt: fn(&mut Guest) -> vhost::Result<()>| {
        let mut guest = Guest::on(&socket);
        attempt(&mut guest).expect_err(what);
        guest.await_end();
    };
    assert_refused("empty", |guest| Log::covering(0).send(guest));
    assert_refused("one byte too small", |guest| Log::covering(memory_end(guest) - 1).send(guest));
    assert_refused("longer than its file", |guest| Log { bytes: MIB, ..Log::covering(0) }.send(guest));
    assert_refused("memory beyond the log", |guest| {
        Log::start(guest);
        plug_memory(guest)
    });
    assert_refused("a used ring beyond the log", |guest| {
        Log::start(guest);
        guest.queues[0].used_log_address = u64::MAX - 3;
        guest.set_logging(true)
    });
    assert_eq!(Guest::on(&socket).run(&Request::flush()).status, OK);
}

#[test]
fn a_restart_in_place_continues_in_the_same_log() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    let log = Log::covering(memory_end(&guest));
    log.send(&mut guest).expect("accepted");
    let export = rig.resume(&socket, disk.clone(), rig.hand_over(export, PATIENT));
    guest.set_logging(true).expect("accepted");
    let _export = rig.resume(&socket, disk, rig.hand_over(export, PATIENT));
    assert_a_read_is_logged(&mut guest, &log);
}

#[test]
fn all_memory_is_marked_when_a_front_end_reconnects_during_a_migration() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let (export, socket) = rig.serve("a", disk.clone());
    let mut guest = Guest::on(&socket);
    Log::start(&mut guest);
    rig.shutdown(export, Duration::ZERO);
    guest.await_end();

    let _export = rig.serve("a", disk);
    guest.connect(&socket).expect("served");
    let log = Log::covering(memory_end(&guest));
    log.send(&mut guest).expect("accepted");
    assert!(log.take(&mut guest).into_iter().eq(0..memory_end(&guest) / PAGE));
    assert_a_read_is_logged(&mut guest, &log);
}

#[test]
fn the_source_drains_its_queue_and_the_destination_continues_with_a_new_record() {
    let (rig, disk) = (Rig::new(), disk(Completing::AtOnce));
    let held = Held::over(&disk);
    let (_source, socket) = rig.serve("source", held.clone());
    let mut guest = Guest::on(&socket);
    let log = Log::start(&mut guest);
    guest.queues[0].submit(&Request::read(0, 512));
    until("it is at the device", || held.count() == 1);
    guest.front().set_vring_enable(0, false).expect("disabled");
    let waiting = [(); 2].map(|()| guest.queues[0].submit(&Request::flush()));
    let front = guest.front().clone();
    let stopping = std::thread::spawn(move || front.get_vring_base(0).expect("a base"));
    held.finish(0);
    assert_eq!(stopping.join().expect("no panic"), 1);
    assert_eq!(guest.queues[0].try_answer().map(|answer| answer.status), Some(OK));
    assert_eq!(log.take(&mut guest), completion_pages(&guest, &[guest.queues[0].buffer(0)]));
    assert_eq!(held.count(), 0);

    let (destination, socket) = rig.serve("destination", held.clone());
    guest.arrive_at(&socket).expect("served");
    until("they are at the device", || held.count() == 2);
    held.finish(1);
    assert_eq!(guest.queues[0].answer().head, waiting[1]);
    rig.shutdown(destination, Duration::ZERO);
    guest.await_end();
    let _destination = rig.serve("destination", disk.clone());
    guest.connect(&socket).expect("served");
    assert_eq!(guest.queues[0].answer().head, waiting[0]);
    assert_eq!(disk.submitted(), ["read", "flush", "flush"]);
}
