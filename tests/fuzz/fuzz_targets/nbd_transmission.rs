//! What an NBD client sends once it has an export, in pieces of any length, and the replies that this leads to. The first byte
//! chooses the pieces' length, the second what was negotiated.
#![no_main]

use ashlar_driver_nbd::Session;
use ashlar_driver_nbd::protocol::spec::*;
use ashlar_driver_nbd::protocol::{Command, Context, Event, Headers, Offer, ReplyStyle, Request};
use ashlar_types::{DeviceInfo, LayerExtent, LayerId, LayerPlace, SectorSize};
use bytes::{Buf, BytesMut};
use libfuzzer_sys::fuzz_target;

const SIZE: u64 = 1 << 40;

fuzz_target!(|data: &[u8]| {
    let Some(([piece, choice], data)) = data.split_first_chunk() else { return };
    let headers = [Headers::Simple, Headers::Structured, Headers::Extended, Headers::Extended][usize::from(choice & 3)];
    let selected = if headers == Headers::Simple { 0 } else { usize::from(choice >> 2 & 3) };
    let contexts = [Context::Allocation, Context::Depth, Context::ChangedSince(LayerId(1))][..selected].to_vec();
    let style = ReplyStyle { headers, contexts };
    let device = DeviceInfo {
        size: SIZE,
        sector_size: SectorSize::Bytes512,
        read_only: choice & 16 != 0,
        description: String::new(),
    };
    let offer = Offer {
        name: "disk".to_owned(),
        device,
        is_unbounded: false,
        is_resizable: choice & 32 != 0,
        snapshots: Vec::new(),
    };
    let mut session = Session::resume(style.clone(), &offer);
    let (mut input, mut out) = (BytesMut::new(), BytesMut::new());
    // What passes by as the payload of a write, on its way to the device.
    let mut payload = 0;
    for bytes in data.chunks(usize::from(*piece) + 1) {
        input.extend_from_slice(bytes);
        loop {
            if payload > 0 {
                let passes = payload.min(input.len());
                input.advance(passes);
                payload -= passes;
                if payload > 0 {
                    break;
                }
                session.on_payload();
            }
            // As at a restart in place, anywhere.
            if choice & 64 != 0 && session.is_between_requests() {
                session = Session::resume(style.clone(), &offer);
            }
            out.clear();
            let Ok(event) = session.on_bytes(&mut input, &mut out) else { return };
            match event {
                Event::Incomplete => break,
                Event::Size => session.on_size(SIZE),
                Event::Request(request) => {
                    assert_allowed(&request, &offer);
                    reply(&request, &style, &mut out);
                }
                Event::Payload(request) => {
                    assert_allowed(&request, &offer);
                    assert!(request.len > 0, "a payload is not empty");
                    payload = request.len as usize;
                }
                Event::Empty(request) => style.done(&request, &mut out),
                Event::Refused { request, failure } => style.failure(&request, &failure, &mut out),
                Event::Disconnect => return,
                event => panic!("{event:?} after the handshake"),
            }
        }
        assert!(input.len() < EXTENDED_REQUEST_BYTES + 8 + 4 * CONTEXTS_MAX, "S2");
    }
});

fn assert_allowed(request: &Request, offer: &Offer) {
    let Request { command, offset, len, .. } = *request;
    let changes = matches!(command, Command::Write | Command::Trim | Command::WriteZeroes { .. } | Command::Resize);
    assert!(!(changes && offer.device.read_only));
    match command {
        Command::Resize => assert!(offer.is_resizable),
        _ => assert!(offset.checked_add(len).is_some_and(|end| end <= SIZE), "S3"),
    }
    assert!(!matches!(command, Command::Read { .. } | Command::Write) || len <= PAYLOAD_BYTES_MAX.into(), "P1");
}

fn reply(request: &Request, style: &ReplyStyle, out: &mut BytesMut) {
    match request.command {
        Command::Read { .. } => style.data_header(request, request.offset, request.len as u32, out),
        Command::BlockStatus { .. } => {
            let written =
                LayerExtent { len: 4096, layer: Some(LayerPlace { id: LayerId(2), depth: 0 }), has_data: true };
            style.layers_status(request, &[written, LayerExtent { len: SIZE, layer: None, has_data: false }], out);
        }
        _ => style.done(request, out),
    }
    assert!(!out.is_empty(), "P2");
}
