//! What a client gets that takes places or asks for data, and has no use for them.

use crate::support::raw::{Raw, option, request};
use crate::support::{MIB, Running};
use ashlar_driver_nbd::Limits;
use ashlar_driver_nbd::protocol::spec::*;
use ashlar_memory_disk::{Completing, until};

fn assert_served(client: &mut Raw) {
    client.send(&request(0, NBD_CMD_FLUSH, 5, 0, 0));
    assert_eq!(client.reply(), (0, 5));
}

#[test]
fn connections_that_fill_all_places_give_way_and_an_idle_guest_does_not() {
    let running = Running::new(Limits { connections_max: 30, ..Limits::default() });
    for name in ["idle", "crowded", "late"] {
        running.add(name, MIB, false, Completing::AtOnce);
    }
    let mut guests = vec![Raw::open(&running, "idle"), Raw::open(&running, "crowded")];
    let mut crowd: Vec<Raw> = (0..28).map(|_| Raw::open(&running, "crowded")).collect();
    crowd.iter_mut().for_each(assert_served);

    // Who opens no export takes nobody's place, and who has as many as anybody gets no more.
    let mut silent: Vec<Raw> = (0..100).map(|_| Raw::connect(&running)).collect();
    silent[99].receive(18);
    let mut greedy = Raw::connect(&running);
    greedy.send(&[&3u32.to_be_bytes()[..], &option(NBD_OPT_EXPORT_NAME, b"crowded")].concat());
    greedy.receive(18);
    assert!(greedy.is_closed());
    crowd.iter_mut().for_each(assert_served);

    guests.push(Raw::open(&running, "late"));
    assert!(crowd.pop().expect("the newest").is_closed());
    guests.iter_mut().chain(&mut crowd).for_each(assert_served);
}

#[test]
fn connections_that_were_never_used_keep_nobody_from_their_own_export() {
    let running = Running::new(Limits { connections_per_export_max: 20, ..Limits::default() });
    running.add("disk", MIB, false, Completing::AtOnce);
    let mut guest = Raw::open(&running, "disk");
    let mut idle: Vec<Raw> = (0..40).map(|_| Raw::open(&running, "disk")).collect();
    assert!(idle[15].is_closed());
    until("the export has no more than it may", || running.server.connections() <= 20);
    assert_served(&mut Raw::open(&running, "disk"));
    assert_served(&mut guest);
}
