//! A fenced host gets its volume back under the same name, with a new CHAP secret. Its old sessions stay fenced.

use super::{GOOD, Running, SECTOR};
use crate::initiator::*;
use ashlar_driver_iscsi::protocol::spec::{FUNCTION_REJECTED, WRITE};
use ashlar_memory_disk::Completing;

const OLD: &str = "the old secret";
const NEW: &str = "the new secret";
const NOT_AUTHORIZED: u16 = 0x0202;
const RESERVE_6: u8 = 0x16;

fn attached() -> Running {
    let running = Running::new(Completing::AtOnce, 100);
    running.cluster.state().secret = Some(OLD);
    running
}

fn attach_again(running: &Running, tenure: u64) {
    let mut state = running.cluster.state();
    (state.lives, state.tenure, state.secret) = (1, tenure, Some(NEW));
}

fn log_in(running: &Running, gateway: usize, secret: &str) -> Initiator {
    let mut initiator = Initiator::connect(running.portals[gateway]);
    initiator.authenticate("disk", secret);
    assert_eq!(initiator.login(OPERATIONAL | TO_FULL, &[]).login_status(), 0);
    assert_eq!(initiator.status_of(TEST_UNIT_READY, &[]).0, 2, "the unit attention of a new session");
    initiator
}

#[test]
fn an_old_session_cannot_write_or_move_the_disk() {
    for (gateway, tenure) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let running = attached();
        let mut old = log_in(&running, gateway, OLD);
        attach_again(&running, tenure);
        old.command(WRITE, SECTOR, cdb_10(WRITE_10, 0, 1), &[1; SECTOR as usize]);
        assert_eq!(old.try_receive(), None, "gateway {gateway}, tenure {tenure}");
        assert_eq!(running.cluster.device.contents(0, 1), [0]);
        assert_eq!(running.cluster.state().owner, 0);
    }
}

#[test]
fn an_old_session_cannot_reserve_the_disk() {
    let running = attached();
    let mut old = log_in(&running, 0, OLD);
    attach_again(&running, 0);
    old.command(0, 0, cdb_10(RESERVE_6, 0, 0), &[]);
    assert_eq!(old.try_receive(), None);
    assert_eq!(running.cluster.state().kept.revision, 0);
}

#[test]
fn an_old_session_cannot_reset_the_disk() {
    let running = attached();
    let mut old = log_in(&running, 1, OLD);
    attach_again(&running, 0);
    assert_eq!(old.reset(), FUNCTION_REJECTED);
    assert_eq!(running.cluster.state().owner, 0);
}

#[test]
fn a_login_that_began_before_the_fence_fails_and_replaces_no_session() {
    let running = attached();
    let mut old = Initiator::connect(running.portals[0]);
    old.authenticate("disk", OLD);
    attach_again(&running, 0);
    let mut new = log_in(&running, 0, NEW);
    assert_eq!(old.login(OPERATIONAL | TO_FULL, &[]).login_status(), NOT_AUTHORIZED);
    assert_eq!(new.write(0, 2), GOOD);
}

#[test]
fn a_session_fails_over_if_its_secret_is_unchanged_or_no_longer_required() {
    for secret in [Some(OLD), None] {
        let running = attached();
        let mut session = log_in(&running, 1, OLD);
        running.cluster.state().secret = secret;
        assert_eq!(session.write(0, 1), GOOD);
    }
}
