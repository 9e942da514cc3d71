use super::*;
use crate::{HostList, Refusal};
use ashlar_memory_disk::until;
use ashlar_types::nvme::{DISCOVERY_NQN, Key, KeyKind};

fn admit(target: &Target, host: &str, keys: HostKeys) {
    target.memory.with(|state| state.hosts = HostList([(Some(host.to_owned()), keys)].into())).unwrap();
    target.server.refresh(NQN);
}

fn admin_connect(host: &str) -> Command {
    Command::connect(NQN, host, 0, u16::MAX)
}

#[test]
fn a_refused_connect_says_why_and_whether_to_retry() {
    let target = Target::new();
    admit(&target, "nqn.a", HostKeys::default());
    let host = target.connect("nqn.a");
    for (command, expected) in [
        (admin_connect("nqn.b"), (0x184, false)),
        (admin_connect(&"n".repeat(256)), (0x182, false)),
        (admin_connect("nqn.a").with(11, 0), (0x182, false)),
        (admin_connect("nqn.a").with(10, 1), (0x180, false)),
        (Command::connect("nqn.other", "nqn.a", 0, u16::MAX), (0x182, false)),
        (Command::connect(NQN, "nqn.b", 2, host.id), (0x182, true)),
        (Command::connect(NQN, "nqn.a", 5, host.id), (0x182, false)),
        (Command::connect(NQN, "nqn.a", 1, host.id), (0x0c, true)),
        (Command::read(0, 512), (0x0c, false)),
    ] {
        let mut connection = target.open();
        let reply = connection.run(command).unwrap();
        assert_eq!((reply.status, reply.may_retry), expected);
        assert_closed(&mut connection);
    }
}

#[test]
fn a_cluster_that_does_not_respond_stops_only_connects_and_reservations() {
    let target = Target::new();
    let mut host = target.connect("nqn.a");
    *target.memory.state.lock().unwrap() = Err(Refusal::Unavailable("no leader".into()));
    let replies = [target.open().run(admin_connect("nqn.b")), host.io.run(Command::register(1))];
    assert_eq!(replies.map(Result::unwrap).map(|it| (it.status, it.may_retry)), [(0x181, true), (0x82, true)]);
    host.admin.succeed(Command::identify_namespace()).unwrap();
    host.io.succeed(Command::write(0, &[1; 512])).unwrap();
}

#[test]
fn new_keys_end_a_controller_and_must_be_proved() {
    let target = Target::new();
    let mut host = target.connect("nqn.a");
    admit(&target, "nqn.a", HostKeys { host: Some(Key::new(KeyKind::DhChap, [1; 32])), ..HostKeys::default() });
    assert_closed(&mut host.io);
    let mut admin = target.open();
    let result = admin.succeed(admin_connect("nqn.a")).unwrap().result;
    assert_eq!((result >> 16, status(&mut admin, Command::enable())), (2, 0x191));
    assert_eq!(status(&mut target.open(), Command::connect(NQN, "nqn.a", 1, result as u16)), 0x0c);
    admit(&target, "nqn.a", HostKeys { tls: Some(Key::new(KeyKind::Tls, [1; 32])), ..HostKeys::default() });
    assert_eq!(status(&mut target.open(), admin_connect("nqn.a")), 0x184);
}

#[test]
fn discovery_lists_only_what_the_host_may_use() {
    let target = Target::new();
    admit(&target, "nqn.a", HostKeys::default());
    let [own, other] = ["nqn.a", "nqn.b"].map(|host| {
        let mut admin = target.open();
        admin.succeed(Command::connect(DISCOVERY_NQN, host, 0, u16::MAX)).unwrap();
        admin.succeed(Command::enable()).unwrap();
        admin.succeed(Command::log(0x70, 2048)).unwrap().data
    });
    assert_eq!((own[8], other[8]), (1, 0));
    assert!(own[1280..].starts_with(NQN.as_bytes()) && own[1536..].starts_with(b"127.0.0.1 "));
}

#[test]
fn a_late_write_of_an_abandoned_controller_never_lands() {
    let target = Target::new();
    let (mut old, mut new) = (target.connect("nqn.a"), target.connect("nqn.a"));
    new.io.succeed(Command::write(0, &[2; 512])).unwrap();
    assert_eq!(status(&mut old.io, Command::write(0, &[1; 512])), 0x303);
    // A host may also use a path that it knows to be non-optimized.
    assert_eq!(old.admin.succeed(Command::ana_log()).unwrap().data[32], 2);
    old.io.queue.send(Command::write(0, &[1; 512]));
    assert_closed(&mut old.io);
    assert_eq!(target.memory.device.contents(0, 512), [2; 512]);
}

#[test]
fn a_silent_host_loses_its_controller_and_the_volume_is_closed() {
    let target = Target::new();
    let mut host = target.connect("nqn.a");
    host.admin.succeed(Command::new(0x09).with(10, 0x0f).with(11, 1)).unwrap();
    assert_closed(&mut host.io);
    until("the subsystem is closed", || target.server.in_use().is_empty());
}

#[test]
fn a_reset_closes_the_io_queues_and_a_shutdown_all() {
    let target = Target::new();
    let mut host = target.connect("nqn.a");
    host.admin.succeed(Command::enable().with(12, 0)).unwrap();
    assert_closed(&mut host.io);
    assert_eq!(status(&mut host.admin, Command::ana_log()), 0x0c);
    target.runtime.block_on(target.server.shutdown());
    assert_closed(&mut host.admin);
}
