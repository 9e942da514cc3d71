//! EXTENDED COPY between disks of one gateway.

use crate::initiator::*;
use crate::support::{Disks, MIB, Running, chap, naa};
use ashlar_driver_iscsi::protocol::Bhs;
use ashlar_driver_iscsi::protocol::spec::*;
use ashlar_driver_iscsi::{Access, Settings, Tenure};
use ashlar_memory_disk::{Completing, MemoryDevice, until};
use std::sync::Arc;

const GOOD: (u8, u16) = (0, 0);

/// The disks "from", which is full, and "to", and sessions of one initiator with both.
fn two_disks(disks: Disks, completing: Completing) -> (Running, Arc<MemoryDevice>, [Initiator; 2]) {
    let running = Running::with(Settings::default(), disks);
    running.add("from", MIB, Completing::AtOnce, Access::Free);
    let to = running.add("to", MIB, completing, Access::Free);
    let mut sessions = ["from", "to"].map(|name| Initiator::log_in(&running, name, 1, &[]));
    sessions[0].command(WRITE, 4096, cdb_10(WRITE_10, 0, 8), &[7; 4096]);
    assert_eq!(sessions[0].receive().scsi_status(), GOOD);
    (running, to, sessions)
}

/// Has the first 8 blocks copied.
fn copy(initiator: &mut Initiator) {
    let disk = |name| [&[0xe4, 0, 0, 0, 1, 3, 0, 16][..], &naa(name).0, &[0, 0, 0, 0, 0, 0, 2, 0]].concat();
    let header = [0, 3 << 3, 0, 64, 0, 0, 0, 0, 0, 0, 0, 28, 0, 0, 0, 0];
    let segment = [&[2, 0, 0, 0x18, 0, 0, 0, 1, 0, 0, 0, 8][..], &[0; 16]].concat();
    let list = [&header[..], &disk("from"), &disk("to"), &segment].concat();
    let mut cdb = [0; 16];
    (cdb[0], cdb[13]) = (0x83, list.len() as u8);
    initiator.command(WRITE, list.len() as u32, cdb, &list);
}

#[test]
fn a_copy_reaches_the_disks_that_its_initiator_is_logged_in_to() {
    let (_running, to, [mut from, there]) = two_disks(Disks::default(), Completing::Later { seed: 1 });
    copy(&mut from);
    assert_eq!(from.receive().scsi_status(), GOOD);
    assert_eq!(to.contents(0, 8192), [[7; 4096], [0; 4096]].concat());
    drop(there);
    until("the other session has ended", || {
        copy(&mut from);
        from.receive().scsi_status() == (2, 0x0d02)
    });
}

#[test]
fn who_ends_what_a_session_has_at_a_disk_waits_for_its_copies_too() {
    let (running, to, [mut from, mut there]) = two_disks(Disks::default(), Completing::WhenReleased);
    let mut other = Initiator::log_in(&running, "to", 2, &[]);
    copy(&mut from);
    until("the write is there", || to.waiting() == 1);
    let reset = other.manage(LOGICAL_UNIT_RESET, NO_TAG, 0);
    other.ping(); // there is no answer to the reset yet
    to.release();
    let response = other.receive();
    assert_eq!((response.header.initiator_task_tag(), response.header.0[2]), (reset, FUNCTION_COMPLETE));
    assert_eq!(from.receive().scsi_status(), GOOD);
    // A session in the place of the one in whose name it is done.
    copy(&mut from);
    until("the write is there", || to.waiting() == 1);
    std::thread::scope(|scope| {
        let login = scope.spawn(|| Initiator::log_in(&running, "to", 1, &[]));
        assert!(there.is_closed());
        assert!(!login.is_finished());
        to.release();
        login.join().expect("logged in");
    });
}

#[test]
fn after_a_disk_has_come_who_may_no_longer_use_it_has_nothing_copied_there() {
    let disks = Disks::in_tenure(Tenure { number: 1, is_here: true });
    let (running, to, [mut from, _there]) = two_disks(disks, Completing::AtOnce);
    running.remove("to");
    copy(&mut from);
    assert_eq!(from.receive().scsi_status(), (2, 0x0d02));
    assert_eq!(to.contents(0, 1), [0]);
}

#[test]
fn after_a_disk_has_come_its_first_copy_takes_a_sign_of_life() {
    let disks = Disks::in_tenure(Tenure { number: 1, is_here: true });
    let (_running, to, [mut from, _there]) = two_disks(disks, Completing::AtOnce);
    copy(&mut from);
    let ping = from.receive();
    assert_eq!((ping.header.opcode(), ping.header.initiator_task_tag()), (NOP_IN, NO_TAG));
    assert_eq!(to.contents(0, 1), [0]);
    let pong = Bhs::new(NOP_OUT | IMMEDIATE, FINAL).with_u32(16, NO_TAG);
    from.send(pong.with_u32(20, ping.header.target_transfer_tag()).with_u32(24, from.cmd_sn), &[]);
    assert_eq!(from.receive().scsi_status(), GOOD);
    assert_eq!(to.contents(0, 4096), [7; 4096]);
    copy(&mut from);
    assert_eq!(from.receive().scsi_status(), GOOD);
}

#[test]
fn a_copy_needs_a_session_that_proved_the_current_secret() {
    let disks = Disks::in_tenure(Tenure { number: 1, is_here: true });
    let (running, to, [mut from, _there]) = two_disks(disks, Completing::AtOnce);
    running.require("to", chap("the new secret"));
    copy(&mut from);
    assert_eq!(from.receive().scsi_status(), (2, 0x0d02));
    assert_eq!(to.contents(0, 1), [0]);
}
