//! Task management, resets, logout, and what the target says of its own accord.

use crate::initiator::*;
use crate::support::{MIB, Running, iqn};
use ashlar_driver_iscsi::protocol::Bhs;
use ashlar_driver_iscsi::protocol::spec::*;
use ashlar_driver_iscsi::{Access, Settings};
use ashlar_memory_disk::{Completing, until};
use std::time::Duration;

const GOOD: u8 = 0;
const UNIT_ATTENTION: u8 = 2;

fn response(pdu: &Pdu) -> (u32, u8) {
    assert_eq!(pdu.header.opcode(), TASK_MANAGEMENT_RESPONSE, "{pdu:?}");
    (pdu.header.initiator_task_tag(), pdu.header.0[2])
}

#[test]
fn an_aborted_command_has_no_response_and_no_effect_after_that_of_the_abort() {
    let (running, device) = Running::with_disk(MIB, Completing::WhenReleased);
    let mut initiator = Initiator::log_in(&running, "disk", 1, &[]);
    let at_device = initiator.command(WRITE, 512, cdb_10(WRITE_10, 0, 1), &[1; 512]);
    let ref_cmd_sn = initiator.cmd_sn - 1;
    until("the write is at the device", || device.waiting() == 1);
    let abort = initiator.manage(ABORT_TASK, at_device, ref_cmd_sn);
    initiator.ping(); // there is no answer to the abort yet
    device.release();
    assert_eq!(response(&initiator.receive()), (abort, FUNCTION_COMPLETE));
    // One whose data are still missing ends at once.
    let waiting = initiator.command(WRITE, 4096, cdb_10(WRITE_10, 0, 8), &[]);
    let transfer_tag = initiator.receive().header.target_transfer_tag();
    let abort = initiator.manage(ABORT_TASK, waiting, initiator.cmd_sn - 1);
    assert_eq!(response(&initiator.receive()), (abort, FUNCTION_COMPLETE));
    initiator.data_out(FINAL, waiting, transfer_tag, 0, 0, &[2; 4096]);
    initiator.ping();
    assert_eq!(device.waiting(), 0);
    // Gone, and never come.
    let abort = initiator.manage(ABORT_TASK, at_device, ref_cmd_sn);
    assert_eq!(response(&initiator.receive()), (abort, TASK_DOES_NOT_EXIST));
    let missing = initiator.cmd_sn;
    initiator.cmd_sn += 1;
    let abort = initiator.manage(ABORT_TASK, 12_345, missing);
    assert_eq!(response(&initiator.receive()), (abort, FUNCTION_COMPLETE));
    initiator.command(0, 0, TEST_UNIT_READY, &[]);
    assert_eq!(initiator.receive().scsi_status().0, GOOD, "the gap is plugged");
}

#[test]
fn an_abort_that_speaks_of_another_unit_aborts_nothing() {
    let (running, device) = Running::with_disk(MIB, Completing::AtOnce);
    let mut initiator = Initiator::log_in(&running, "disk", 1, &[]);
    let write = initiator.command(WRITE, 512, cdb_10(WRITE_10, 0, 1), &[]);
    let transfer_tag = initiator.receive().header.target_transfer_tag();
    let header = Bhs::new(TASK_MANAGEMENT_REQUEST | IMMEDIATE, FINAL | ABORT_TASK).with(8, &[0, 7]).with_u32(16, 500);
    initiator.send(header.with_u32(20, write).with_u32(24, initiator.cmd_sn).with_u32(32, initiator.cmd_sn - 1), &[]);
    assert_eq!(response(&initiator.receive()), (500, LUN_DOES_NOT_EXIST));
    initiator.data_out(FINAL, write, transfer_tag, 0, 0, &[2; 512]);
    assert_eq!(initiator.receive().scsi_status().0, GOOD);
    assert_eq!(device.contents(0, 512), [2; 512]);
}

#[test]
fn a_command_behind_an_abort_of_all_is_carried_out() {
    for function in [ABORT_TASK_SET, CLEAR_TASK_SET] {
        let (running, device) = Running::with_disk(MIB, Completing::WhenReleased);
        let mut initiator = Initiator::log_in(&running, "disk", 1, &[]);
        initiator.command(READ, 512, cdb_10(READ_10, 0, 1), &[]);
        until("the first read is at the device", || device.waiting() == 1);
        let abort = Bhs::new(TASK_MANAGEMENT_REQUEST | IMMEDIATE, FINAL | function).with_u32(16, 500);
        let abort = initiator.encode(abort.with_u32(20, NO_TAG).with_u32(24, initiator.cmd_sn), &[]);
        let read = initiator.command_header(FINAL | READ, 512, cdb_10(READ_10, 0, 1));
        let bytes = [abort, initiator.encode(read, &[])].concat();
        std::io::Write::write_all(&mut initiator.socket, &bytes).expect("the server reads");
        initiator.cmd_sn += 1;
        until("the second one too", || device.waiting() == 2);
        initiator.ping(); // there is no answer yet
        device.release();
        let mut answers = [0; 2].map(|_| initiator.receive());
        answers.sort_by_key(|answer| answer.header.opcode());
        assert_eq!(response(&answers[0]), (500, FUNCTION_COMPLETE));
        assert_eq!((answers[1].header.initiator_task_tag(), answers[1].data.len()), (initiator.tag - 1, 512));
    }
}

#[test]
fn functions_that_are_not_there_say_so() {
    let (running, _device) = Running::with_disk(MIB, Completing::AtOnce);
    let mut initiator = Initiator::log_in(&running, "disk", 1, &[]);
    let cases = [
        (TASK_REASSIGN, REASSIGNMENT_NOT_SUPPORTED),
        (3, FUNCTION_NOT_SUPPORTED), // CLEAR ACA
        (99, FUNCTION_NOT_SUPPORTED),
        (ABORT_TASK_SET, FUNCTION_COMPLETE),
    ];
    for (function, expected) in cases {
        let tag = initiator.manage(function, NO_TAG, 0);
        assert_eq!(response(&initiator.receive()), (tag, expected), "{function}");
    }
    let header = Bhs::new(TASK_MANAGEMENT_REQUEST | IMMEDIATE, FINAL | LOGICAL_UNIT_RESET).with(8, &[0, 7]);
    initiator.send(header.with_u32(16, 5), &[]);
    assert_eq!(response(&initiator.receive()), (5, LUN_DOES_NOT_EXIST));
}

#[test]
fn a_reset_ends_the_commands_of_all_and_is_told_to_all() {
    for function in [CLEAR_TASK_SET, LOGICAL_UNIT_RESET, TARGET_WARM_RESET] {
        let (running, device) = Running::with_disk(MIB, Completing::WhenReleased);
        let mut one = Initiator::log_in(&running, "disk", 1, &[]);
        let mut other = Initiator::log_in(&running, "disk", 2, &[]);
        other.command(WRITE, 512, cdb_10(WRITE_10, 0, 1), &[1; 512]);
        other.command(WRITE, 4096, cdb_10(WRITE_10, 0, 8), &[]);
        assert_eq!(other.receive().header.opcode(), R2T);
        until("a write is at the device", || device.waiting() == 1);
        let tag = one.manage(function, NO_TAG, 0);
        until("the command without data has ended", || {
            let pong = other.ping();
            pong.header.u32(32) - pong.header.u32(28) == 126
        });
        one.ping(); // there is no answer yet
        device.release();
        assert_eq!(response(&one.receive()), (tag, FUNCTION_COMPLETE));
        for initiator in [&mut other, &mut one] {
            initiator.command(0, 0, TEST_UNIT_READY, &[]);
        }
        assert_eq!(other.receive().scsi_status().0, UNIT_ATTENTION, "and nothing of its writes");
        let is_told = function != CLEAR_TASK_SET;
        assert_eq!(one.receive().scsi_status().0, if is_told { UNIT_ATTENTION } else { GOOD });
    }
}

#[test]
fn a_cold_reset_closes_all_sessions_of_the_target() {
    let (running, _device) = Running::with_disk(MIB, Completing::AtOnce);
    running.add("spared", MIB, Completing::AtOnce, Access::Free);
    let mut spared = Initiator::log_in(&running, "spared", 1, &[]);
    let mut one = Initiator::log_in(&running, "disk", 1, &[]);
    let mut other = Initiator::log_in(&running, "disk", 2, &[]);
    let tag = one.manage(TARGET_COLD_RESET, NO_TAG, 0);
    assert_eq!(response(&one.receive()), (tag, FUNCTION_COMPLETE));
    assert!(one.is_closed() && other.is_closed());
    spared.ping();
}

#[test]
fn who_may_no_longer_use_a_target_has_to_go_and_the_others_stay() {
    let (running, _) = Running::with_disk(MIB, Completing::AtOnce);
    let mut stays = Initiator::log_in(&running, "disk", 1, &[]);
    let mut goes = Initiator::connect(running.portals[0]);
    let names = [("InitiatorName", "iqn.2026-01.com.example:other"), ("TargetName", &iqn("disk"))];
    assert_eq!(goes.login(OPERATIONAL | TO_FULL, &names).login_status(), 0);
    let sessions = running.server.sessions();
    running.server.expel(sessions.iter().find(|session| session.initiator.ends_with(":other")).expect("logged in"));
    assert!(goes.is_closed());
    stays.ping();
}

#[test]
fn a_logout_is_answered_when_nothing_is_under_way() {
    let (running, device) = Running::with_disk(MIB, Completing::WhenReleased);
    let mut initiator = Initiator::log_in(&running, "disk", 1, &[]);
    let logout = |initiator: &mut Initiator, reason| {
        let header = Bhs::new(LOGOUT_REQUEST | IMMEDIATE, FINAL | reason).with_u32(16, 500);
        initiator.send(header.with(20, &[0, 9]).with_u32(24, initiator.cmd_sn), &[]);
    };
    for (reason, expected) in [(CLOSE_CONNECTION, CID_NOT_FOUND), (REMOVE_FOR_RECOVERY, RECOVERY_NOT_SUPPORTED)] {
        logout(&mut initiator, reason);
        let answer = initiator.receive();
        assert_eq!((answer.header.opcode(), answer.header.0[2]), (LOGOUT_RESPONSE, expected));
    }
    initiator.command(WRITE, 512, cdb_10(WRITE_10, 0, 1), &[1; 512]);
    until("the write is at the device", || device.waiting() == 1);
    logout(&mut initiator, CLOSE_SESSION);
    assert_eq!(running.server.sessions().len(), 1);
    device.release();
    // The write is answered if it was done before the logout was read.
    let answers = std::iter::repeat_with(|| initiator.receive());
    let answer = { answers }.find(|answer| answer.header.opcode() != SCSI_RESPONSE).expect("an answer");
    assert_eq!((answer.header.opcode(), answer.header.0[2]), (LOGOUT_RESPONSE, LOGGED_OUT));
    assert!(initiator.is_closed());
    until("the session is gone", || running.server.sessions().is_empty());
}

#[test]
fn a_silent_initiator_is_asked_whether_it_lives() {
    let running = Running::new(Settings { patience: Duration::from_secs(1), ..Settings::default() });
    running.add("disk", MIB, Completing::AtOnce, Access::Free);
    // It sends no command, because the first ping could come before the response.
    let mut initiator = Initiator::connect(running.portals[0]);
    assert_eq!(initiator.log_in_to("disk", &[]).login_status(), 0);
    for _ in 0..3 {
        let ping = initiator.receive();
        assert_eq!((ping.header.opcode(), ping.header.initiator_task_tag()), (NOP_IN, NO_TAG));
        let pong = Bhs::new(NOP_OUT | IMMEDIATE, FINAL).with_u32(16, NO_TAG);
        initiator.send(pong.with_u32(20, ping.header.target_transfer_tag()).with_u32(24, initiator.cmd_sn), &[]);
    }
    assert_eq!(initiator.receive().header.opcode(), NOP_IN);
    assert!(initiator.is_closed(), "it has not answered");
}

#[test]
fn at_shutdown_initiators_are_asked_to_log_out_and_commands_end() {
    let (running, device) = Running::with_disk(MIB, Completing::WhenReleased);
    let mut idle = Initiator::log_in(&running, "disk", 1, &[]);
    let mut busy = Initiator::log_in(&running, "disk", 2, &[]);
    busy.command(WRITE, 512, cdb_10(WRITE_10, 0, 1), &[1; 512]);
    until("the write is at the device", || device.waiting() == 1);
    let server = running.server.clone();
    let shutdown = running.runtime.spawn(async move { server.shutdown().await });
    let event = |initiator: &mut Initiator| {
        let message = initiator.receive();
        assert_eq!(message.header.opcode(), ASYNC_MESSAGE);
        message.header.0[36]
    };
    assert_eq!(event(&mut idle), EVENT_LOGOUT_REQUESTED);
    assert_eq!(event(&mut idle), EVENT_CONNECTION_DROPPED);
    assert!(idle.is_closed());
    assert_eq!(event(&mut busy), EVENT_LOGOUT_REQUESTED);
    device.release();
    assert_eq!(busy.receive().scsi_status().0, GOOD);
    assert_eq!(event(&mut busy), EVENT_CONNECTION_DROPPED);
    assert!(busy.is_closed());
    running.runtime.block_on(shutdown).expect("it ends");
    assert!(std::net::TcpStream::connect(running.portals[0]).is_err());
}
