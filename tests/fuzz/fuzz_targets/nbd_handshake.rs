//! What an NBD client sends from its flags until it has an export, in pieces of any length. The first byte chooses the pieces'
//! length, and by its highest bit whether TLS is required.
#![no_main]

use ashlar_driver_nbd::Session;
use ashlar_driver_nbd::protocol::spec::*;
use ashlar_driver_nbd::protocol::{Event, Headers, Offer, OpenError, Snapshot, Tls};
use ashlar_types::{DeviceInfo, LayerId, SectorSize};
use bytes::{Buf, BytesMut};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((choice, data)) = data.split_first() else { return };
    let (piece, mut lacks_tls) = (usize::from(choice & 0x7f) + 1, choice & 0x80 != 0);
    let offer = Offer {
        name: "disk".to_owned(),
        device: DeviceInfo {
            size: 1 << 20,
            sector_size: if piece.is_multiple_of(7) { SectorSize::Bytes4096 } else { SectorSize::Bytes512 },
            read_only: piece.is_multiple_of(5),
            description: "a disk".to_owned(),
        },
        is_unbounded: false,
        is_resizable: piece.is_multiple_of(3),
        snapshots: (0..10).map(|number| Snapshot { name: format!("s{number}"), layer: LayerId(number) }).collect(),
    };
    let (mut input, mut out) = (BytesMut::new(), BytesMut::new());
    let mut session = Session::new(if lacks_tls { Tls::Required } else { Tls::Absent }, &mut out);
    for bytes in data.chunks(piece) {
        input.extend_from_slice(bytes);
        loop {
            out.clear();
            let Ok(event) = session.on_bytes(&mut input, &mut out) else { return };
            assert!(!(lacks_tls && matches!(event, Event::List | Event::Open { .. })), "told without TLS");
            match event {
                Event::Incomplete => break,
                Event::Answered => {}
                Event::StartTls => assert!(std::mem::take(&mut lacks_tls), "TLS starts once, where it is required"),
                Event::List => session.on_exports(Ok([("disk", "a disk"), ("", "")].into_iter()), &mut out),
                Event::Open { name, .. } => {
                    let found = if name == "disk" { Ok(&offer) } else { Err(OpenError::Unknown(name)) };
                    match session.on_opened(found, &mut out) {
                        Ok(None) => {}
                        Ok(Some(style)) => {
                            let most = if style.headers == Headers::Simple { 0 } else { CONTEXTS_MAX };
                            return assert!(style.contexts.len() <= most);
                        }
                        Err(_) => return,
                    }
                }
                Event::Disconnect => return,
                event => panic!("{event:?} in the handshake"),
            }
            assert_one_answer(&out);
        }
        assert!(input.len() < OPTION_HEADER_BYTES + OPTION_BYTES_MAX as usize, "S2");
    }
});

/// Whole option replies, of which the last one, and no other, is final.
fn assert_one_answer(mut out: &[u8]) {
    while !out.is_empty() {
        assert_eq!(out.get_u64(), NBD_OPT_REPLY_MAGIC);
        let (_, kind, len) = (out.get_u32(), out.get_u32(), out.get_u32());
        out.advance(len as usize);
        assert_eq!(kind == NBD_REP_ACK || kind >> 31 == 1, out.is_empty());
    }
}
