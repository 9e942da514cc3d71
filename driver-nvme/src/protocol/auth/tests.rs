//! Transactions with a model of a host. tests/nvme runs them with Linux.

use super::{Authentication, GROUPS, Hash};
use ashlar_types::nvme::{Key, KeyKind};

const HOST_CHALLENGE: [u8; 64] = [0xc2; 64];
const SUCCESS2: [u8; 16] = [1, 4, 0, 0, 7, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

fn key(hash: u8, byte: u8) -> Key {
    Key { kind: KeyKind::DhChap, hash, bytes: vec![byte; Hash::from_id(hash).map_or(32, Hash::bytes)] }
}

fn controller(transform: u8) -> Authentication {
    Authentication::new("nqn.host", "nqn.disk", key(transform, 1), Some(key(transform, 2)), [3; 32])
}

fn negotiate(hashes: &[u8], groups: &[u8]) -> Vec<u8> {
    let mut message = vec![0, 0, 0, 0, 7, 1, 0, 1, 1, 0, hashes.len() as u8, groups.len() as u8];
    for list in [hashes, groups] {
        message.extend(list.iter().chain(&[0; 30]).take(30));
    }
    message
}

fn exchange(controller: &mut Authentication, message: &[u8]) -> Vec<u8> {
    controller.send(message);
    controller.receive()
}

/// Returns the host's reply, and the `Success1` message that the host then expects.
fn reply(challenge: &[u8], host: &Key, controller: Option<&Key>) -> (Vec<u8>, Vec<u8>) {
    let hash = Hash::from_id(challenge[8]).unwrap();
    let (value, public) = challenge[16..].split_at(hash.bytes());
    let group = GROUPS.iter().find(|group| group.id == challenge[9]);
    let respond = |key: &Key, nqn: &[u8], value: &[u8], sequence: &[u8], names: &[u8]| {
        let transformed = Hash::from_id(key.hash).map(|h| h.hmac(&key.bytes, &[nqn, b"NVMe-over-Fabrics"]).unwrap());
        let session_key = group.map(|group| hash.digest(&group.power(public, &[5; 4]).unwrap()).unwrap());
        let value = session_key.map_or(value.to_vec(), |key| hash.hmac(&key, &[value]).unwrap());
        hash.hmac(transformed.as_ref().unwrap_or(&key.bytes), &[&value, sequence, &[7, 1, 0], names]).unwrap()
    };
    let (length, is_mutual, own) = (challenge[6], controller.is_some().into(), &HOST_CHALLENGE[..hash.bytes()]);
    let mut reply = vec![1, 2, 0, 0, 7, 1, length, 0, is_mutual, 0, challenge[10], challenge[11], 9, 0, 0, 0];
    reply.extend(respond(host, b"nqn.host", value, &challenge[12..16], b"HostHostnqn.host\0nqn.disk"));
    reply.extend(own);
    reply.extend(group.and_then(|group| group.public_value(&[5; 4])).unwrap_or_default());
    let mut success = vec![1, 3, 0, 0, 7, 1, length, 0, is_mutual, 0, 0, 0, 0, 0, 0, 0];
    if let Some(key) = controller {
        success.extend(respond(key, b"nqn.disk", own, &[9, 0, 0, 0], b"Controllernqn.disk\0nqn.host"));
    }
    (reply, success)
}

fn challenged(group: u8) -> (Authentication, Vec<u8>) {
    let mut controller = controller(1);
    let challenge = exchange(&mut controller, &negotiate(&[1], &[group]));
    (controller, challenge)
}

#[track_caller]
fn assert_refuses(mut controller: Authentication, message: &[u8], explanation: u8) {
    controller.send(message);
    assert!(!controller.is_authenticated() && !controller.has_failed());
    assert_eq!(controller.receive(), [0, 0xf1, 0, 0, 7, 1, 1, explanation]);
    assert!(controller.has_failed());
    assert_eq!(exchange(&mut controller, &negotiate(&[1], &[0]))[..2], [0, 0xf1]);
    assert!(!controller.is_authenticated() && controller.has_failed());
}

fn changed(mut message: Vec<u8>, offset: usize, bytes: &[u8]) -> Vec<u8> {
    message[offset..][..bytes.len()].copy_from_slice(bytes);
    message
}

#[test]
fn both_sides_authenticate_with_every_hash_group_and_transformation() {
    for (group, bits) in (0..).zip([0, 2048, 3072, 4096, 6144, 8192]) {
        for hash in 1..=3 {
            let transform = (group + hash) % 4;
            let mut controller = controller(transform);
            let challenge = exchange(&mut controller, &negotiate(&[hash], &[group]));
            assert_eq!(challenge[..10], [1, 1, 0, 0, 7, 1, 16 + 16 * hash, 0, hash, group]);
            assert_eq!(challenge[10..12], u16::to_le_bytes(bits / 8));
            let (reply, success) = reply(&challenge, &key(transform, 1), Some(&key(transform, 2)));
            assert_eq!(exchange(&mut controller, &reply), success);
            assert!(!controller.is_authenticated());
            controller.send(&SUCCESS2);
            assert!(controller.is_authenticated() && !controller.has_failed());
        }
    }
}

#[test]
fn the_hash_matches_the_key_and_the_group_is_the_smallest() {
    assert_eq!(exchange(&mut controller(2), &negotiate(&[1, 2, 3], &[0, 5, 4, 3, 2, 1]))[8..10], [2, 1]);
}

#[test]
fn a_reauthentication_keeps_access_and_refuses_a_replay() {
    let mut controller = controller(1);
    let mut last_reply = Vec::new();
    for round in 0..2 {
        let (reply, success) = reply(&exchange(&mut controller, &negotiate(&[1], &[0])), &key(1, 1), None);
        assert_eq!(controller.is_authenticated(), round > 0);
        assert_eq!(exchange(&mut controller, &reply), success);
        assert!(controller.is_authenticated());
        last_reply = reply;
    }
    exchange(&mut controller, &negotiate(&[1], &[0]));
    assert_refuses(controller, &last_reply, 1);
}

#[test]
fn an_unusable_negotiation_gets_its_explanation() {
    for (offset, byte, explanation) in [(8, 2, 2), (6, 1, 3), (12, 4, 4), (42, 6, 5), (7, 2, 6), (10, 31, 6), (1, 9, 7)]
    {
        assert_refuses(controller(1), &changed(negotiate(&[1], &[0]), offset, &[byte]), explanation);
    }
}

#[test]
fn a_wrong_reply_gets_its_explanation() {
    let (_, challenge) = challenged(1);
    let (good, _) = reply(&challenge, &key(1, 1), Some(&key(1, 2)));
    assert_refuses(challenged(1).0, &reply(&challenge, &key(1, 2), None).0, 1);
    assert_refuses(challenged(1).0, &changed(good.clone(), 48, &challenge[16..48]), 1);
    assert_refuses(Authentication { controller: None, ..challenged(1).0 }, &good, 1);
    assert_refuses(challenged(0).0, &good, 6);
    for (offset, bytes) in [(4, &[8][..]), (6, &[48]), (8, &[2]), (10, &[0, 0]), (80, &[0; 256])] {
        assert_refuses(challenged(1).0, &changed(good.clone(), offset, bytes), 6);
    }
    for length in 0..good.len() {
        assert_refuses(challenged(1).0, &good[..length], 6);
    }
}

#[test]
fn no_step_can_be_skipped_or_repeated() {
    assert_refuses(controller(1), &SUCCESS2, 7);
    assert_refuses(challenged(0).0, &SUCCESS2, 7);
    assert_refuses(challenged(0).0, &negotiate(&[1], &[0]), 7);
    for mut controller in [controller(1), challenged(0).0] {
        assert_eq!(controller.receive()[6..], [1, 7]);
        assert!(!controller.is_authenticated() && controller.has_failed());
    }
}

#[test]
fn a_host_that_rejects_the_controller_ends_the_connection() {
    let (mut controller, challenge) = challenged(0);
    let (reply, success) = reply(&challenge, &key(1, 1), Some(&key(1, 9)));
    assert_ne!(exchange(&mut controller, &reply), success);
    controller.send(&[0, 0xf0, 0, 0, 7, 1, 1, 1]);
    assert!(!controller.is_authenticated() && controller.has_failed());
}
