use super::*;

#[test]
fn a_malformed_pdu_ends_only_its_connection_with_the_specified_status() {
    let target = Target::new();
    let mut other = target.connect("nqn.other");
    // The offset and the value of one byte in a capsule.
    for (offset, value, expected) in
        [(0, 0x55, (1, 0)), (0, 0, (2, 0)), (1, 1, (1, 1)), (2, 24, (1, 2)), (3, 8, (1, 3)), (7, 0xff, (5, 0))]
    {
        let mut host = target.connect("nqn.a");
        host.io.queue.send(Command::write(0, &[1; 512]));
        host.io.queue.output[offset] = value;
        assert_closed(&mut host.io);
        assert_eq!(host.io.queue.termination, Some(expected));
        host.admin.succeed(Command::ana_log()).unwrap();
    }
    assert_eq!(other.io.succeed(Command::read(0, 512)).unwrap().data, [0; 512]);
}

#[test]
fn data_that_was_not_requested_is_refused_by_its_header() {
    let target = Target::new();
    for (command, tag, offset, bytes, expected) in [
        (9, 1, 0, 512, (1, 8)),
        (2, 9, 0, 512, (1, 10)),
        (2, 1, 4, 512, (4, 0)),
        (2, 1, 0, 1 << 20, (4, 0)),
        (2, 1, 0, 1 << 30, (5, 0)),
    ] {
        let mut host = target.connect("nqn.a");
        host.io.queue.send(Command::write(0, &[1; 32 << 10]));
        let header = [0x1818_0006, 24 + bytes, tag << 16 | command, offset, bytes, 0].map(u32::to_le_bytes);
        host.io.queue.output.extend(header.as_flattened());
        assert_closed(&mut host.io);
        assert_eq!(host.io.queue.termination, Some(expected));
    }
}

#[test]
fn a_wrong_data_digest_fails_its_command_and_a_wrong_header_digest_its_connection() {
    let target = Target::new();
    let mut host = target.connect_with("nqn.a", true);
    host.io.queue.send(Command::write(0, &[1; 512]));
    host.io.queue.output[100] ^= 1;
    let reply = host.io.wait().unwrap();
    assert_eq!((reply.status, reply.may_retry), (0x22, true));
    host.io.queue.send(Command::write(0, &[1; 512]));
    host.io.queue.output[48] ^= 1;
    assert_closed(&mut host.io);
    assert!(matches!(host.io.queue.termination, Some((3, _))) && target.memory.device.submitted().is_empty());
}

#[test]
fn an_unknown_version_and_an_overfull_queue_are_refused() {
    let target = Target::completing(Completing::WhenReleased);
    let (mut new, mut host) = (target.open(), target.connect("nqn.a"));
    new.queue.output[8] = 1;
    for _ in 0..129 {
        host.io.queue.send(Command::read(0, 512));
    }
    for (connection, expected) in [(&mut new, (6, 8)), (&mut host.io, (2, 0))] {
        assert_closed(connection);
        assert_eq!(connection.queue.termination, Some(expected));
    }
}
