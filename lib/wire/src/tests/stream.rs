use super::sample::{Rng, message};
use super::{CLUSTER, decode_all, frame_of};
use crate::{Decoder, FRAME_ALIGN, Kind, MAX_PAYLOAD_BYTES, Message};
use ashlar_types::{BLOCK_BYTES, Crc};

pub(super) fn payload_of(message: &Message) -> Option<&bytes::Bytes> {
    match message {
        Message::IoRequest(m) => Some(&m.payload),
        Message::IoReply(m) => Some(&m.payload),
        Message::Prepare(m) => Some(&m.payload),
        Message::Push(m) => Some(&m.payload),
        Message::FetchReply(m) => Some(&m.payload),
        _ => None,
    }
}

#[test]
fn a_stream_may_be_cut_anywhere() {
    let mut rng = Rng { list_max: 1, ..Rng::new(11) };
    let sent: Vec<_> = [Kind::Hello, Kind::Prepare, Kind::Commit].map(|k| message(k, &mut rng)).into();
    let bytes: Vec<u8> = sent.iter().flat_map(frame_of).collect();
    for cut in 1..bytes.len() {
        let mut decoder = Decoder::new(CLUSTER);
        let mut received = decode_all(&mut decoder, &bytes[..cut], usize::MAX).expect("good frames");
        received.extend(decode_all(&mut decoder, &bytes[cut..], usize::MAX).expect("good frames"));
        assert_eq!(received, sent, "cut at {cut}");
    }
}

#[test]
fn bytes_may_come_one_by_one() {
    let mut rng = Rng::new(12);
    let sent: Vec<_> = Kind::ALL.map(|k| message(k, &mut rng)).into();
    let bytes: Vec<u8> = sent.iter().flat_map(frame_of).collect();
    assert_eq!(decode_all(&mut Decoder::new(CLUSTER), &bytes, 1), Ok(sent));
}

#[test]
fn every_payload_of_a_long_stream_is_aligned_whatever_the_receives() {
    let mut rng = Rng { list_max: 40, ..Rng::new(13) };
    let mut decoder = Decoder::new(CLUSTER);
    let mut held: Vec<(Message, Message)> = Vec::new();
    for round in 0..300 {
        let sent: Vec<_> = (0..rng.below(12)).map(|_| message(*rng.pick(&Kind::ALL), &mut rng)).collect();
        let bytes: Vec<u8> = sent.iter().flat_map(frame_of).collect();
        let piece = 1 + rng.below(300_000) as usize;
        let received = decode_all(&mut decoder, &bytes, piece).expect("good frames");
        for payload in received.iter().filter_map(payload_of).filter(|p| !p.is_empty()) {
            assert_eq!(payload.as_ptr() as usize % FRAME_ALIGN, 0, "round {round}");
        }
        held.extend(received.into_iter().zip(sent));
        // Some payloads are held for long: a buffer that is used again must not change them.
        held.retain(|(received, sent)| {
            assert_eq!(received, sent);
            rng.below(4) != 0
        });
    }
}

#[test]
fn a_buffer_by_value_works_as_one_by_reference() {
    let mut rng = Rng::new(14);
    let sent: Vec<_> = Kind::ALL.map(|k| message(k, &mut rng)).into();
    let bytes: Vec<u8> = sent.iter().flat_map(frame_of).collect();
    let mut decoder = Decoder::new(CLUSTER);
    let mut received = Vec::new();
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        let mut buffer = decoder.take_buffer();
        let take = (buffer.capacity() - buffer.len()).min(rest.len());
        buffer.extend_from_slice(&rest[..take]);
        rest = &rest[take..];
        decoder.put_buffer(buffer);
        while let Some(message) = decoder.next().expect("good frames") {
            received.push(message);
        }
    }
    assert_eq!(received, sent);
}

#[test]
fn memory_follows_what_arrived_not_what_was_promised() {
    let mut rng = Rng { list_max: 1000, ..Rng::new(15) };
    let large = loop {
        let frame = frame_of(&message(Kind::Prepare, &mut rng));
        if frame.len() > MAX_PAYLOAD_BYTES / 2 {
            break frame;
        }
    };
    let mut decoder = Decoder::new(CLUSTER);
    for arrived in [100, 10_000, 100_000] {
        let so_far = decoder.pending_bytes();
        decode_all(&mut decoder, &large[so_far..arrived], 1000).expect("a good beginning");
        // Beside it one small buffer and the pages lost to alignment.
        assert!(decoder.buffer().capacity() <= 4 * arrived + (24 << 10), "{arrived} bytes arrived");
    }
    let so_far = decoder.pending_bytes();
    assert_eq!(decode_all(&mut decoder, &large[so_far..], usize::MAX).expect("the rest").len(), 1);
}

/// As a shell that receives all that there is room for. Gives how many messages came, and how many bytes were moved from one buffer to another.
fn moved_while_receiving(decoder: &mut Decoder, mut rest: &[u8]) -> (usize, usize) {
    let (mut messages, mut moved, mut end) = (0, 0, std::ptr::null());
    while !rest.is_empty() {
        let buffer = decoder.buffer();
        moved += if buffer.as_ptr_range().end == end { 0 } else { buffer.len() };
        let (now, later) = rest.split_at((buffer.capacity() - buffer.len()).min(rest.len()));
        buffer.extend_from_slice(now);
        (rest, end) = (later, buffer.as_ptr_range().end);
        messages += std::iter::from_fn(|| decoder.next().expect("good frames")).count();
    }
    (messages, moved)
}

#[test]
fn a_lone_block_always_arrives_in_one_receive() {
    let mut rng = Rng { list_max: 1, ..Rng::new(17) };
    let Message::IoReply(mut reply) = message(Kind::IoReply, &mut rng) else { unreachable!("as asked for") };
    (reply.blocks, reply.payload) = (vec![Some(Crc(7))], vec![7; BLOCK_BYTES as usize].into());
    let (block, small) = (frame_of(&Message::IoReply(reply)), frame_of(&message(Kind::Commit, &mut rng)));
    let mut decoder = Decoder::new(CLUSTER);
    for _ in 0..200 {
        let beside = rng.below(3) as usize;
        let bytes = [small.repeat(beside), block.clone()].concat();
        assert!(decoder.buffer().capacity() >= bytes.len());
        assert_eq!(moved_while_receiving(&mut decoder, &bytes), (1 + beside, 0));
    }
}

#[test]
fn long_frames_are_received_where_they_stay() {
    let Message::IoReply(mut reply) = message(Kind::IoReply, &mut Rng::new(16)) else { unreachable!("as asked for") };
    for bytes in [256 << 10, 1 << 20, MAX_PAYLOAD_BYTES] {
        (reply.blocks, reply.payload) = (vec![Some(Crc(7)); bytes / BLOCK_BYTES as usize], vec![7; bytes].into());
        let frame = frame_of(&Message::IoReply(reply.clone()));
        let mut decoder = Decoder::new(CLUSTER);
        assert_eq!(moved_while_receiving(&mut decoder, &frame.repeat(2)).0, 2);
        let (messages, moved) = moved_while_receiving(&mut decoder, &frame.repeat(8));
        assert!(messages == 8 && moved <= 8 * (24 << 10), "{messages} frames of {bytes} bytes: {moved} were moved");
    }
}
