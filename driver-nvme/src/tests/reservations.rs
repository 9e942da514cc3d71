use super::*;
use crate::Reservations;
use ashlar_memory_disk::until;

const CONFLICT: u16 = 0x83;

/// The holder with key 1, a registrant with key 2, and a third host.
fn reserved(target: &Target, kind: u8) -> [Controller; 3] {
    let mut hosts = ["nqn.a", "nqn.b", "nqn.c"].map(|name| target.connect(name));
    for (host, command) in [(0, Command::register(1)), (1, Command::register(2)), (0, Command::acquire(1, kind))] {
        hosts[host].io.succeed(command).unwrap();
    }
    hosts
}

/// The generation, the type, and each registrant's key with whether it is a holder.
fn report(host: &mut Controller) -> (u8, u8, Vec<(u8, u8)>) {
    let page = host.io.succeed(Command::new(0x0e).with(10, 63).with(11, 1).receiving(256)).unwrap().data;
    (page[0], page[4], page.chunks(64).skip(1).take(page[5].into()).map(|entry| (entry[8], entry[2])).collect())
}

fn notice(host: &mut Controller) -> u8 {
    host.admin.succeed(Command::log(0x80, 64)).unwrap().data[8]
}

#[test]
fn each_type_admits_the_specified_reads_and_writes() {
    for (kind, expected) in (1..).zip(["rw r- r-", "rw -- --", "rw rw r-", "rw rw --", "rw rw r-", "rw rw --"]) {
        let target = Target::new();
        let access = reserved(&target, kind).map(|mut host| {
            match [Command::read(0, 512), Command::write(0, &[1; 512])].map(|it| status(&mut host.io, it)) {
                [0, 0] => "rw",
                [0, CONFLICT] => "r-",
                [CONFLICT, CONFLICT] => "--",
                other => panic!("{other:?}"),
            }
        });
        assert_eq!(access.join(" "), expected, "type {kind}");
    }
}

#[test]
fn changes_leave_the_specified_state_and_notify_the_other_registrant() {
    let (unregister, clear) = (Command::reservation(0x0d, 1, 0, &[1, 0]), Command::reservation(0x15, 1, 0, &[2]));
    let release = |kind, key| Command::reservation(0x15, 0, kind, &[key]);
    for (kind, host, command, state, expected_notice) in [
        (1, 1, Command::preempt(2, 3, 1), (3, 3, vec![(2, 1)]), 1),
        (1, 0, Command::preempt(1, 3, 2), (3, 1, vec![(1, 1)]), 1),
        (1, 0, Command::preempt(1, 2, 1), (3, 2, vec![(1, 1), (2, 0)]), 2),
        (5, 1, Command::preempt(2, 1, 0), (3, 1, vec![(2, 1)]), 1),
        (1, 0, release(1, 1), (2, 0, vec![(1, 0), (2, 0)]), 0),
        (1, 1, release(1, 2), (2, 1, vec![(1, 1), (2, 0)]), 0),
        (6, 1, release(6, 2), (2, 0, vec![(1, 0), (2, 0)]), 2),
        (3, 0, unregister.clone(), (3, 0, vec![(2, 0)]), 2),
        (5, 0, unregister, (3, 5, vec![(2, 1)]), 0),
        (1, 0, Command::reservation(0x0d, 2 | 8, 0, &[0, 7]), (3, 1, vec![(7, 1), (2, 0)]), 0),
        (2, 1, clear, (3, 0, vec![]), 3),
    ] {
        let target = Target::new();
        let mut hosts = reserved(&target, kind);
        hosts[host].io.succeed(command).unwrap();
        assert_eq!((report(&mut hosts[2]), notice(&mut hosts[1 - host])), (state, expected_notice));
    }
}

#[test]
fn wrong_keys_and_types_change_nothing() {
    let target = Target::new();
    let mut hosts = reserved(&target, 1);
    for (host, command, expected) in [
        (0, Command::register(9), CONFLICT),
        (0, Command::acquire(1, 2), CONFLICT),
        (0, Command::acquire(1, 7), 0x02),
        (0, Command::reservation(0x15, 0, 2, &[1]), 0x02),
        (1, Command::acquire(2, 1), CONFLICT),
        (1, Command::preempt(9, 1, 1), CONFLICT),
        (1, Command::preempt(2, 1, 0), 0x02),
        (2, Command::preempt(0, 1, 1), CONFLICT),
        (2, Command::reservation(0x0d, 0, 0, &[1]), 0x0f),
    ] {
        assert_eq!(status(&mut hosts[host].io, command), expected);
    }
    assert_eq!(report(&mut hosts[2]), (2, 1, vec![(1, 1), (2, 0)]));
}

#[test]
fn a_preemption_completes_only_after_the_victims_write() {
    let target = Target::completing(Completing::WhenReleased);
    let [mut victim, mut winner, _] = reserved(&target, 1);
    victim.io.queue.send(Command::write(0, &[1; 512]));
    victim.io.flush().unwrap();
    until("the write is at the device", || target.memory.device.waiting() == 1);
    let preempt = winner.io.queue.send(Command::preempt(2, 1, 1));
    winner.io.flush().unwrap();
    assert_eq!(victim.answer_event().unwrap(), 0x80);
    assert_eq!(status(&mut victim.io, Command::write(0, &[2; 512])), CONFLICT);
    assert_eq!((status(&mut winner.io, Command::new(0x04)), winner.io.queue.completions.len()), (0x01, 0));
    target.memory.device.release();
    assert_eq!(winner.io.wait().unwrap().succeeded().unwrap().id, preempt);
}

#[test]
fn a_conflict_is_confirmed_with_the_cluster() {
    let target = Target::new();
    let mut hosts = reserved(&target, 2);
    target.memory.with(|state| state.reservations = Reservations::default()).unwrap();
    assert_eq!(status(&mut hosts[2].io, Command::read(0, 512)), 0);
}
