use super::channels::bytes_of;
use super::sample::{Rng, message};
use super::stream::payload_of;
use super::{CLUSTER, decode_all, frame_of};
use crate::{Channel, Decoder, Encoder, FRAME_ALIGN, FrameError, IoReply, IoStatus, Kind, Message, Probe};
use ashlar_types::{ClusterId, Crc, Epoch, OpId, OpNumber, SessionId};

fn compact_on(channel: Channel, message: &Message) -> Vec<u8> {
    let mut encoder = Encoder::new(CLUSTER);
    encoder.use_compact_frames();
    encoder.push_on(channel, message);
    let (counted, bytes) = (encoder.len(), bytes_of(&mut encoder));
    assert_eq!(counted, bytes.len());
    bytes
}

fn compact(message: &Message) -> Vec<u8> {
    compact_on(Channel::NONE, message)
}

fn decode(bytes: &[u8]) -> Result<Vec<Message>, FrameError> {
    decode_all(&mut Decoder::new(CLUSTER).with_channels(), bytes, usize::MAX)
}

fn read_reply(blocks: usize) -> Message {
    Message::IoReply(IoReply {
        op: OpId { session: SessionId(1), number: OpNumber(2) },
        status: IoStatus::Ok,
        epoch: Epoch(3),
        blocks: vec![Some(Crc(4)); blocks],
        payload: vec![7; blocks * 4096].into(),
    })
}

fn probe(bytes: usize) -> Message {
    Message::Probe(Probe { padding: vec![9; bytes] })
}

#[test]
fn every_kind_round_trips_and_greetings_stay_padded() {
    let mut rng = Rng::new(1);
    let samples = Kind::ALL.repeat(20).into_iter().map(|kind| message(kind, &mut rng));
    for sent in samples.chain([read_reply(1024)]) {
        for channel in [Channel::NONE, Channel(u64::MAX)] {
            let mut decoder = Decoder::new(CLUSTER).with_channels();
            assert_eq!(decode_all(&mut decoder, &compact_on(channel, &sent), 1000), Ok(vec![sent.clone()]));
            assert_eq!((decoder.channel(), decoder.pending_bytes()), (channel, 0));
            assert_eq!(decoder.has_compact_frames(), !Kind::of(&sent).is_greeting());
        }
    }
}

#[test]
fn the_bytes_never_change() {
    assert_eq!(
        compact(&probe(2)),
        [0xc7, 0x2d, 0x06, 0x00, 0x00, 0xec, 0xde, 0x16, 0xfc, 0x1c, 0x02, 0x00, 0x00, 0x00, 0x09, 0x09]
    );
    let head = [
        0xd7, 0x04, 0x1e, 0x00, 0x00, 0x00, 0x10, 0x00, 0x05, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0xd8, 0x23,
        0x76, 0xf9, 0x8d, 0x01, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x02, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
        0x00, 0x01, 0x03, 0x00, 0x00, 0x00, 0x01, 0x00, 0x00, 0x00, 0x01, 0x04, 0x00, 0x00, 0x00,
    ];
    assert_eq!(compact_on(Channel(5), &read_reply(1)), [&head[..], &[7u8; 4096][..]].concat());
}

#[test]
fn a_mixed_stream_may_be_cut_anywhere() {
    let sent = [probe(1), read_reply(1), read_reply(1), Message::Close];
    let bytes = [compact(&sent[0]), frame_of(&sent[1]), compact(&sent[2]), compact(&sent[3])].concat();
    for cut in 1..bytes.len() {
        let mut decoder = Decoder::new(CLUSTER);
        let mut received = decode_all(&mut decoder, &bytes[..cut], usize::MAX).expect("good frames");
        received.extend(decode_all(&mut decoder, &bytes[cut..], usize::MAX).expect("good frames"));
        assert_eq!(received, sent, "cut at {cut}");
    }
}

#[test]
fn every_payload_of_a_mixed_stream_is_aligned() {
    let (mut rng, mut decoder) = (Rng { list_max: 40, ..Rng::new(2) }, Decoder::new(CLUSTER));
    for _ in 0..100 {
        let sent: Vec<_> = (0..12).map(|_| message(*rng.pick(&Kind::ALL), &mut rng)).collect();
        let frames: Vec<_> = sent.iter().map(|m| if rng.below(3) == 0 { frame_of(m) } else { compact(m) }).collect();
        let piece = 1 + rng.below(100_000) as usize;
        let received = decode_all(&mut decoder, &frames.concat(), piece).expect("good frames");
        for payload in received.iter().filter_map(payload_of).filter(|payload| !payload.is_empty()) {
            assert_eq!(payload.as_ptr() as usize % FRAME_ALIGN, 0);
        }
        assert_eq!(received, sent);
    }
}

#[test]
fn an_aligned_payload_is_not_copied() {
    let reply = compact(&read_reply(1));
    let filler = probe(FRAME_ALIGN + 4096 - reply.len() - compact(&probe(0)).len());
    let mut decoder = Decoder::new(CLUSTER);
    let start = decoder.buffer().as_ptr() as usize;
    let received = decode_all(&mut decoder, &[compact(&filler), reply].concat(), usize::MAX).expect("good frames");
    assert_eq!(payload_of(&received[1]).map(|payload| payload.as_ptr() as usize), Some(start + FRAME_ALIGN));
}

#[test]
fn each_fault_is_named() {
    let (kind, frame) = (Kind::IoReply, compact_on(Channel(5), &read_reply(1)));
    let with = |at: usize, byte: u8| {
        let mut frame = frame.clone();
        frame[at] = byte;
        decode(&frame)
    };
    assert_eq!(with(1, 200), Err(FrameError::Kind { found: 200 }));
    assert!(matches!(with(1, Kind::Hello as u8), Err(FrameError::Contradiction { .. })));
    assert!(matches!(with(4, 0x40), Err(FrameError::TooLong { what: "body", .. })));
    assert!(matches!(with(7, 0x40), Err(FrameError::TooLong { what: "payload", .. })));
    assert!(matches!(with(4, 1), Err(FrameError::Checksum { what: "header", .. })));
    assert!(matches!(with(8, 0), Err(FrameError::Tag { what: "channel", .. })));
    assert!(matches!(with(25, 1), Err(FrameError::Checksum { what: "header and body", .. })));

    let by = |mut decoder: Decoder| decode_all(&mut decoder, &frame, usize::MAX);
    assert_eq!(by(Decoder::new(CLUSTER)), Err(FrameError::Reserved { kind }));
    assert_eq!(by(Decoder::greeting_first(CLUSTER).with_channels()), Err(FrameError::NotGreeted { kind }));
    assert!(matches!(by(Decoder::new(ClusterId(1)).with_channels()), Err(FrameError::Checksum { .. })));
}

#[test]
fn a_flipped_bit_in_the_header_body_or_fetched_block_is_caught() {
    let mut rng = Rng::new(3);
    let mut frames = (0..200).map(|_| compact(&message(Kind::FetchReply, &mut rng)));
    let frame = frames.find(|frame| frame.len() > 4096).expect("a reply with a block");
    for bit in 0..8 * 100 {
        let mut frame = frame.clone();
        frame[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(&frame).is_err(), "bit {bit}");
    }
}

#[test]
fn fences_beyond_4_mib_take_a_padded_frame_on_any_link() {
    let Message::Decide(mut decide) = message(Kind::Decide, &mut Rng::new(1)) else { panic!("not a Decide") };
    let ranges = (0..500_000).map(|n| (ashlar_types::LayerId(2 * n), ashlar_types::LayerId(2 * n)));
    decide.fences.retired = ashlar_types::IdSet::from_ranges(ranges).expect("they are apart");
    let sent = [read_reply(1), Message::Decide(decide), read_reply(1)];
    assert!(decode(&sent.iter().flat_map(compact).collect::<Vec<_>>()) == Ok(sent.to_vec()));
}
