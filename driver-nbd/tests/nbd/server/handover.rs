//! One server leaves its clients to another.

use super::FOR_EVER;
use crate::support::raw::{Raw, request};
use crate::support::{MIB, Running};
use ashlar_driver_nbd::protocol::spec::*;
use ashlar_driver_nbd::{Exports, Handover, Limits, Listen, Server};
use ashlar_memory_disk::{Completing, until};
use std::time::Duration;
use tokio::task::JoinHandle;

fn begin(running: &Running) -> JoinHandle<Handover> {
    let server = running.server.clone();
    running.runtime.spawn(async move { server.hand_over().await })
}

/// Puts a new server in the old one's place; how many connections it got.
fn finish(running: &mut Running, handing: JoinHandle<Handover>) -> usize {
    let server = Server::new(running.shelf.clone(), Limits::default());
    let count = running.runtime.block_on(async {
        let Handover { mut listeners, connections, .. } = handing.await.expect("no panic");
        server.listen_tcp(running.tcp, Listen { tls: None, inherited: listeners.pop() }).await.expect("inherited");
        server.listen_unix(&running.unix, Listen { tls: None, inherited: listeners.pop() }).await.expect("inherited");
        let count = connections.len();
        for (socket, parked) in connections {
            let export = running.shelf.open(&parked.export, &parked.peer).await.expect("still there");
            server.adopt(socket, parked, export).expect("adopted");
        }
        count
    });
    running.server = server;
    count
}

#[test]
fn wherever_a_hand_over_cuts_the_stream_each_request_is_done_and_answered_once() {
    let limits = Limits { requests_max: 2, handover_time: FOR_EVER, shutdown_grace: FOR_EVER, ..Limits::default() };
    let write = |cookie: u64, offset| [request(0, NBD_CMD_WRITE, cookie, offset, 8), vec![cookie as u8; 8]].concat();
    // The fourth is refused, and its payload skipped.
    let stream = [write(1, 0), write(2, 8), write(3, 16), write(4, MIB), write(5, 24)].concat();
    for cut in (36..=stream.len()).step_by(5) {
        let mut running = Running::new(limits.clone());
        let device = running.add("disk", MIB, false, Completing::WhenReleased);
        let mut client = Raw::open(&running, "disk");
        running.runtime.block_on(running.server.prepare_hand_over());
        client.send(&stream[..cut]);
        until("a write is at the device", || device.waiting() > 0);
        let handing = begin(&running);
        // The old server ends only if it is not in the middle of a request.
        for byte in &stream[cut..] {
            device.release();
            client.send(&[*byte]);
        }
        until("the old server is done", || device.release() == 0 && handing.is_finished());
        let mut late = Raw::connect(&running);
        assert_eq!(finish(&mut running, handing), 1);
        assert_eq!(late.receive(8), b"NBDMAGIC", "it has waited in the backlog");
        let mut replies = Vec::new();
        while replies.len() < 5 {
            until("a reply", || device.release() == 0 && client.has_reply());
            replies.push(client.reply());
        }
        replies.sort_by_key(|(_, cookie)| *cookie);
        assert_eq!(replies, [(0, 1), (0, 2), (0, 3), (NBD_ENOSPC, 4), (0, 5)], "cut at {cut}");
        assert_eq!(device.submitted(), ["write"; 4], "cut at {cut}");
        assert_eq!(device.contents(0, 32), [[1; 8], [2; 8], [3; 8], [5; 8]].concat());
        client.half_close();
        assert!(client.is_closed(), "and nothing more is said");
    }
}

#[test]
fn clients_that_hold_a_hand_over_up_are_closed_and_one_that_waits_for_its_device_is_not() {
    let limits = Limits { handover_time: Duration::from_millis(50), shutdown_grace: FOR_EVER, ..Limits::default() };
    let mut running = Running::new(limits);
    let (fast, held) = (
        running.add("fast", 32 * MIB, false, Completing::AtOnce),
        running.add("held", MIB, false, Completing::WhenReleased),
    );
    let [mut deaf, mut halting, mut patient] = ["fast", "held", "held"].map(|name| Raw::open(&running, name));
    let mut silent = Raw::connect(&running);
    silent.receive(18);
    deaf.send(&request(0, NBD_CMD_READ, 1, 0, 32 << 20));
    until("the read is done", || !fast.submitted().is_empty());
    // In one piece, so that the refusal shows that the write was begun.
    halting.send(&[request(0, 99, 1, 0, 0), request(0, NBD_CMD_WRITE, 2, 0, 8), vec![0; 7]].concat());
    assert_eq!(halting.reply(), (NBD_EINVAL, 1));
    patient.send(&request(0, NBD_CMD_FLUSH, 1, 0, 0));
    until("the flush is at the device", || held.waiting() == 1);
    let handing = begin(&running);
    until("only one is left", || running.server.connections() == 1);
    assert!(silent.is_closed() && halting.is_closed() && !handing.is_finished());
    held.release();
    assert_eq!(patient.reply(), (0, 1));
    assert_eq!(finish(&mut running, handing), 1);
}

#[test]
fn others_are_served_while_a_hand_over_waits_for_a_client_that_was_stuck_before() {
    let mut running = Running::new(Limits { handover_time: FOR_EVER, shutdown_grace: FOR_EVER, ..Limits::default() });
    running.add("disk", MIB, false, Completing::AtOnce);
    let write = [request(0, NBD_CMD_WRITE, 2, 0, 8), vec![0; 8]].concat();
    let [mut in_header, mut in_payload] = [10, 30].map(|cut| {
        let mut client = Raw::open(&running, "disk");
        client.send(&[&request(0, 99, 1, 0, 0), &write[..cut]].concat());
        assert_eq!(client.reply(), (NBD_EINVAL, 1));
        client
    });
    let mut guest = Raw::open(&running, "disk");
    let handing = begin(&running);
    for cookie in 0..200 {
        guest.send(&request(0, NBD_CMD_FLUSH, cookie, 0, 0));
        assert_eq!(guest.reply(), (0, cookie));
    }
    in_payload.send(&write[30..]);
    until("half a header is not waited for", || handing.is_finished());
    assert_eq!(finish(&mut running, handing), 3);
    in_header.send(&write[10..]);
    assert_eq!([in_header.reply(), in_payload.reply()], [(0, 2); 2]);
}

#[test]
fn others_are_served_while_a_slow_export_comes_to_rest_and_its_clients_go_on_with_the_successor() {
    let mut running = Running::new(Limits { handover_time: FOR_EVER, shutdown_grace: FOR_EVER, ..Limits::default() });
    let slow = running.add("held", MIB, false, Completing::WhenReleased);
    running.add("quick", MIB, false, Completing::AtOnce);
    let [mut waiting, mut idle, mut guest] = ["held", "held", "quick"].map(|name| Raw::open(&running, name));
    waiting.send(&request(0, NBD_CMD_FLUSH, 1, 0, 0));
    until("the flush is at the device", || slow.waiting() == 1);
    let server = running.server.clone();
    let parking = running.runtime.spawn(async move { server.park_exports(&["held".to_owned()].into()).await });
    until("the idle one is parked", || running.server.connections() == 2);
    idle.send(&request(0, NBD_CMD_FLUSH, 2, 0, 0));
    guest.send(&request(0, NBD_CMD_FLUSH, 3, 0, 0));
    assert_eq!((guest.reply(), parking.is_finished()), ((0, 3), false));
    assert_eq!((slow.release(), waiting.reply()), (1, (0, 1)));
    until("the export is at rest", || parking.is_finished());
    let handing = begin(&running);
    assert_eq!(finish(&mut running, handing), 3);
    until("the successor has the request", || slow.release() == 1);
    assert_eq!(idle.reply(), (0, 2));
}

#[test]
fn an_export_that_does_not_come_to_rest_loses_its_connections_and_no_other_does() {
    let running = Running::new(Limits { shutdown_grace: Duration::from_millis(50), ..Limits::default() });
    let hung = running.add("hung", MIB, false, Completing::WhenReleased);
    running.add("quick", MIB, false, Completing::AtOnce);
    let [mut waiting, mut guest] = ["hung", "quick"].map(|name| Raw::open(&running, name));
    waiting.send(&request(0, NBD_CMD_FLUSH, 1, 0, 0));
    until("the flush is at the device", || hung.waiting() == 1);
    running.runtime.block_on(running.server.park_exports(&["hung".to_owned()].into()));
    assert!(waiting.is_closed());
    guest.send(&request(0, NBD_CMD_FLUSH, 2, 0, 0));
    assert_eq!(guest.reply(), (0, 2));
}

#[test]
fn a_read_in_slices_is_answered_before_its_connection_is_handed_over() {
    let mut running = Running::new(Limits { handover_time: FOR_EVER, shutdown_grace: FOR_EVER, ..Limits::default() });
    let device = running.add("disk", 4 * MIB, false, Completing::WhenReleased);
    let mut client = Raw::open_structured(&running, "disk");
    client.send(&request(0, NBD_CMD_READ, 1, 0, 4 << 20));
    until("a slice is at the device", || device.waiting() == 1);
    let handing = begin(&running);
    until("the old server is done", || device.release() == 0 && handing.is_finished());
    assert_eq!([(); 3].map(|()| client.chunk().1), [false, false, true]);
    assert_eq!(finish(&mut running, handing), 1);
}

#[test]
fn a_client_whose_slice_is_at_the_device_does_not_hold_a_hand_over_up() {
    let limits = Limits { handover_time: Duration::from_millis(50), shutdown_grace: FOR_EVER, ..Limits::default() };
    let running = Running::new(limits);
    let device = running.add("disk", 2 * MIB, false, Completing::WhenReleased);
    let (mut client, mut halting) = (Raw::open_structured(&running, "disk"), Raw::open(&running, "disk"));
    running.runtime.block_on(running.server.prepare_hand_over());
    client.send(&request(0, NBD_CMD_READ, 1, 0, 2 << 20));
    until("a slice is at the device", || device.waiting() == 1);
    halting.send(&[request(0, 99, 1, 0, 0), request(0, NBD_CMD_WRITE, 2, 0, 8)].concat());
    assert_eq!(halting.reply(), (NBD_EINVAL, 1));
    let handing = begin(&running);
    assert!(halting.is_closed(), "the clients' time is over");
    until("the other one is left", || running.server.connections() == 1);
    assert!(!client.has_reply(), "nor an end");
    until("the old server is done", || device.release() == 0 && handing.is_finished());
}

#[test]
fn a_device_that_does_not_answer_ends_its_connections_and_not_the_hand_over() {
    let mut running = Running::new(Limits { shutdown_grace: Duration::from_millis(50), ..Limits::default() });
    let device = running.add("disk", MIB, false, Completing::WhenReleased);
    let mut client = Raw::open(&running, "disk");
    client.send(&request(0, NBD_CMD_FLUSH, 1, 0, 0));
    until("the flush is at the device", || device.waiting() == 1);
    let handing = begin(&running);
    assert_eq!(finish(&mut running, handing), 0);
    assert!(client.is_closed());
}

#[test]
fn a_quiet_shutdown_answers_what_is_under_way_and_leaves_the_rest_to_be_sent_again() {
    let running = Running::new(Limits { refuses_at_shutdown: false, shutdown_linger: FOR_EVER, ..Limits::default() });
    let device = running.add("disk", MIB, false, Completing::WhenReleased);
    let [mut busy, mut idle] = ["disk"; 2].map(|name| Raw::open(&running, name));
    busy.send(&request(0, NBD_CMD_FLUSH, 1, 0, 0));
    until("the flush is at the device", || device.waiting() == 1);
    let server = running.server.clone();
    running.runtime.spawn(async move { server.shutdown().await });
    assert!(idle.is_closed());
    device.release();
    assert_eq!(busy.reply(), (0, 1));
    assert!(busy.is_closed());
}
