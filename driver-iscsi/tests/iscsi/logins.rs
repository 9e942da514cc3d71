//! Logins against a server; the rules of the login phase itself are tested in `protocol`.

use crate::initiator::*;
use crate::support::{MIB, Running, iqn};
use ashlar_driver_iscsi::protocol::spec::*;
use ashlar_driver_iscsi::protocol::{Algorithm, Bhs};
use ashlar_driver_iscsi::{Access, Chap, Credentials, Settings};
use ashlar_memory_disk::{Completing, until};
use std::time::Duration;

const TESTER: (&str, &str) = ("InitiatorName", "iqn.2026-01.com.example:tester");

fn discover(running: &Running, keys: &[(&str, &str)]) -> Initiator {
    let mut initiator = Initiator::connect(running.portals[1]);
    let keys = [&[TESTER, ("SessionType", "Discovery")], keys].concat();
    assert_eq!(initiator.login(OPERATIONAL | TO_FULL, &keys).login_status(), 0);
    initiator
}

#[test]
fn discovery_tells_of_all_targets_and_where_they_are() {
    let running = Running::new(Settings::default());
    running.add("one", MIB, Completing::AtOnce, Access::Free);
    running.add("two", MIB, Completing::AtOnce, Access::Free);
    let mut initiator = discover(&running, &[]);
    initiator.send_targets("All");
    let response = initiator.receive();
    let address = format!("{},2", running.portals[1]);
    let expected = [("one", &address), ("two", &address)];
    let expected: Vec<u8> = expected
        .iter()
        .flat_map(|(name, address)| text(&[("TargetName", &iqn(name)), ("TargetAddress", address.as_str())]))
        .collect();
    assert_eq!((response.header.opcode(), response.header.flags()), (TEXT_RESPONSE, FINAL));
    assert_eq!(String::from_utf8(response.data), String::from_utf8(expected));
    // Requests that come together are answered in turn.
    initiator.send_targets(&iqn("two"));
    initiator.send_targets(&iqn("one"));
    assert_eq!(initiator.receive().value("TargetName"), Some(iqn("two")));
    assert_eq!(initiator.receive().value("TargetName"), Some(iqn("one")));
    // "All other requests MUST be rejected."
    initiator.command(READ, 0, TEST_UNIT_READY, &[]);
    assert_eq!(initiator.receive().header.opcode(), REJECT);
    let ping = Bhs::new(NOP_OUT | IMMEDIATE, FINAL).with_u32(16, 9).with_u32(20, NO_TAG);
    initiator.send(ping.with_u32(24, initiator.cmd_sn), &[]);
    assert_eq!(initiator.receive().header.opcode(), REJECT);
}

#[test]
fn a_session_that_is_not_there_is_refused_at_once_and_who_does_not_log_in_hears_nothing() {
    let (running, _device) = Running::with_disk(MIB, Completing::AtOnce);
    let mut initiator = Initiator::connect(running.portals[0]);
    let header = initiator.login_header(SECURITY | TO_OPERATIONAL).with(14, &[0x12, 0x34]);
    initiator.send(header, &text(&[TESTER, ("TargetName", &iqn("disk"))]));
    assert_eq!(initiator.receive().login_status(), 0x020a);
    let mut initiator = Initiator::connect(running.portals[0]);
    initiator.command(0, 0, TEST_UNIT_READY, &[]);
    assert_eq!(initiator.try_receive(), None);
}

#[test]
fn a_long_list_comes_in_as_many_responses_as_it_takes() {
    let running = Running::new(Settings::default());
    (0..40).for_each(|n| drop(running.add(&format!("disk{n:02}"), MIB, Completing::AtOnce, Access::Free)));
    let mut initiator = discover(&running, &[("MaxRecvDataSegmentLength", "512")]);
    initiator.send_targets("All");
    let mut list = Vec::new();
    loop {
        let response = initiator.receive();
        list.extend(&response.data);
        assert!(response.data.len() <= 512);
        if response.header.flags() == FINAL {
            break;
        }
        assert_eq!(response.header.flags(), CONTINUE);
        let header = Bhs::new(TEXT_REQUEST | IMMEDIATE, FINAL).with_u32(16, 5);
        initiator.send(header.with_u32(20, response.header.target_transfer_tag()).with_u32(24, initiator.cmd_sn), &[]);
    }
    let list = String::from_utf8(list).expect("text");
    assert_eq!(list.matches("TargetName=").count(), 40);
}

#[test]
fn a_normal_session_learns_of_its_own_target_only() {
    let (running, _device) = Running::with_disk(MIB, Completing::AtOnce);
    running.add("other", MIB, Completing::AtOnce, Access::Free);
    let mut initiator = Initiator::log_in(&running, "disk", 1, &[]);
    initiator.send_targets("");
    assert_eq!(initiator.receive().value("TargetName"), Some(iqn("disk")));
    initiator.send_targets(&iqn("other"));
    assert_eq!(initiator.receive().data, b"");
    initiator.send_targets("All");
    assert_eq!(initiator.receive().value("SendTargets").as_deref(), Some("Reject"));
}

#[test]
fn refusals_come_with_their_reason() {
    let (running, _device) = Running::with_disk(MIB, Completing::AtOnce);
    let refused = |prepare: fn(&mut Initiator), name: &str| {
        let mut initiator = Initiator::connect(running.portals[0]);
        prepare(&mut initiator);
        let response = initiator.log_in_to(name, &[]);
        assert!(initiator.is_closed());
        response
    };
    assert_eq!(refused(|_| {}, "nothing").login_status(), 0x0203);
    let moved = refused(|_| {}, "moved");
    assert_eq!((moved.login_status(), moved.value("TargetAddress").as_deref()), (0x0101, Some("192.0.2.1:3260")));
    let mut initiator = Initiator::connect(running.portals[0]);
    let header = initiator.login_header(OPERATIONAL | TO_FULL).with(14, &[0, 99]);
    initiator.send(header, &text(&[TESTER, ("TargetName", &iqn("disk"))]));
    assert_eq!(initiator.receive().login_status(), 0x020a, "no such session");
    assert!(initiator.is_closed());
    assert!(running.server.sessions().is_empty());
}

#[test]
fn a_new_session_of_the_same_port_replaces_the_old_one() {
    let (running, _device) = Running::with_disk(MIB, Completing::AtOnce);
    let mut old = Initiator::log_in(&running, "disk", 1, &[]);
    let mut other = Initiator::log_in(&running, "disk", 2, &[]);
    let mut new = Initiator::log_in(&running, "disk", 1, &[]);
    assert!(old.is_closed());
    new.ping();
    other.ping();
    assert_eq!(running.server.sessions().len(), 2);
}

#[test]
fn chap_is_asked_for_and_its_challenges_never_repeat() {
    let running = Running::new(Settings { allows_md5: true, ..Settings::default() });
    let me = Credentials { name: "me".to_owned(), secret: b"twelve bytes".to_vec() };
    running.add("safe", MIB, Completing::AtOnce, Access::Chap(Chap::new(me, None).expect("one secret")));
    let mut challenges = Vec::new();
    for secret in ["twelve bytes", "something else"] {
        let mut initiator = Initiator::connect(running.portals[0]);
        let target = iqn("safe");
        let keys = [TESTER, ("TargetName", &target), ("AuthMethod", "CHAP,None")];
        assert_eq!(initiator.login(SECURITY | TO_OPERATIONAL, &keys).value("AuthMethod").as_deref(), Some("CHAP"));
        let asked = initiator.login(SECURITY, &[("CHAP_A", "5")]);
        let id = asked.value("CHAP_I").and_then(|id| id.parse().ok()).expect("an id");
        let challenge = asked.value("CHAP_C").expect("a challenge");
        let bytes = (2..challenge.len()).step_by(2).map(|at| u8::from_str_radix(&challenge[at..at + 2], 16));
        let bytes: Vec<u8> = bytes.collect::<Result<_, _>>().expect("hexadecimal");
        let response = Algorithm::Md5.response(id, secret.as_bytes(), &bytes);
        let response = response.iter().fold("0x".to_owned(), |text, byte| text + &format!("{byte:02X}"));
        let status = initiator.login(SECURITY | TO_OPERATIONAL, &[("CHAP_N", "me"), ("CHAP_R", &response)]);
        assert_eq!(status.login_status(), if secret == "twelve bytes" { 0 } else { 0x0201 });
        challenges.push(bytes);
    }
    assert!(challenges[0] != challenges[1] && challenges[0].len() >= 16);
}

#[test]
fn half_open_connections_hold_up_no_login() {
    // Nothing times out, so a login that waited for a free place would never be answered.
    let never = Duration::from_secs(3600);
    let running = Running::new(Settings { logins_max: 60, login_time: never, patience: never, ..Settings::default() });
    running.add("disk", MIB, Completing::AtOnce, Access::Free);
    let mut first = Initiator::log_in(&running, "disk", 0, &[]);
    let mut idle = Vec::new();
    for number in 0..1000 {
        let mut silent = Initiator::connect(running.portals[0]);
        if number % 3 == 0 {
            let header = silent.login_header(OPERATIONAL | TO_FULL);
            let half = silent.encode(header, &[0; 100]);
            // It may have been pushed out already.
            let _ = std::io::Write::write_all(&mut silent.socket, &half[..90]);
        }
        idle.push(silent);
        if idle.len() > 200 {
            idle.remove(0); // what the server pushed out long ago: this process has few file descriptors
        }
        if number % 100 == 50 {
            Initiator::log_in(&running, "disk", 1, &[]).ping();
        }
    }
    until("the oldest are pushed out", || running.server.connections() <= 62);
    first.ping();
}

#[test]
fn who_does_not_finish_the_login_is_let_go() {
    let running = Running::new(Settings { login_time: Duration::from_millis(50), ..Settings::default() });
    let mut initiator = Initiator::connect(running.portals[0]);
    assert!(initiator.is_closed());
    until("the place is free", || running.server.connections() == 0);
}
