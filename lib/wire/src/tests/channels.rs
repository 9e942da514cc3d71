use super::sample::{Rng, message};
use super::{CLUSTER, decode_all};
use crate::{Backlog, Channel, Decoder, Encoder, FrameError, IoKind, IoRequest, Kind, Message};
use bytes::Bytes;

pub(super) fn bytes_of(encoder: &mut Encoder) -> Vec<u8> {
    let mut pieces: Vec<Bytes> = Vec::new();
    encoder.take(&mut pieces);
    pieces.concat()
}

fn write(offset: u32, len: u32) -> Message {
    let Message::IoRequest(request) = message(Kind::IoRequest, &mut Rng::new(1)) else { panic!("a request") };
    let payload = vec![1; len as usize].into();
    Message::IoRequest(IoRequest { kind: IoKind::Write, offset, len, crcs: Vec::new(), payload, ..request })
}

/// Empties the backlog, and returns the channel and offset of each write in the order of the stream.
fn drain(backlog: &mut Backlog, encoder: &mut Encoder) -> Vec<(u64, u32)> {
    let (mut decoder, mut writes) = (Decoder::new(CLUSTER).with_channels(), Vec::new());
    while !encoder.is_empty() {
        for sector in bytes_of(encoder).chunks(512) {
            for message in decode_all(&mut decoder, sector, usize::MAX).expect("good frames") {
                let Message::IoRequest(request) = message else { panic!("a request") };
                writes.push((decoder.channel().0, request.offset));
            }
        }
        backlog.refill(encoder, 0);
    }
    assert_eq!(backlog.bytes(), 0);
    writes
}

#[test]
fn a_frame_on_a_channel_names_version_7_and_needs_a_decoder_that_expects_channels() {
    let (mut encoder, sent) = (Encoder::new(CLUSTER), write(0, 4096));
    encoder.push_on(Channel(0x0102_0304_0506_0708), &sent);
    let bytes = bytes_of(&mut encoder);
    assert_eq!((&bytes[4..6], &bytes[36..44]), (&[7, 0][..], &[8, 7, 6, 5, 4, 3, 2, 1][..]));
    let mut decoder = Decoder::new(CLUSTER).with_channels();
    assert_eq!(decode_all(&mut decoder, &bytes, 100), Ok(vec![sent]));
    assert_eq!(decoder.channel(), Channel(0x0102_0304_0506_0708));
    let refused = decode_all(&mut Decoder::new(CLUSTER), &bytes, 100);
    assert_eq!(refused, Err(FrameError::Reserved { kind: Kind::IoRequest }));
}

#[test]
fn small_requests_overtake_a_bulk_transfer_and_each_channel_keeps_its_order() {
    let (mut backlog, mut encoder) = (Backlog::default(), Encoder::new(CLUSTER));
    (0..8).for_each(|offset| backlog.send(Channel(1), write(offset, 1 << 20), &mut encoder, 0));
    (0..32).for_each(|offset| backlog.send(Channel(2), write(offset, 4096), &mut encoder, 0));
    let writes = drain(&mut backlog, &mut encoder);
    for (channel, count) in [(1, 8), (2, 32)] {
        assert!(writes.iter().filter(|write| write.0 == channel).map(|write| write.1).eq(0..count), "{writes:?}");
    }
    assert_eq!(writes.iter().rposition(|write| write.0 == 2), Some(33), "two large writes precede them");
}

#[test]
fn a_discarded_channel_takes_only_its_own_messages_along() {
    let (mut backlog, mut encoder) = (Backlog::default(), Encoder::new(CLUSTER));
    for channel in [1, 2, 3, 2] {
        backlog.send(Channel(channel), write(0, 1 << 20), &mut encoder, 0);
    }
    assert_eq!(backlog.bytes_of(Channel(2)), 2 * backlog.bytes_of(Channel(3)));
    backlog.discard(Channel(2));
    assert_eq!(drain(&mut backlog, &mut encoder), [(1, 0), (3, 0)]);
}
