//! What an iSCSI initiator sends once it is logged in, in pieces of any length, with every combination of digests and of ways for data.
#![no_main]

use ashlar_driver_iscsi::protocol::spec::SEGMENT_BYTES_MAX;
use ashlar_driver_iscsi::protocol::{Event, Names, Next, Out, Parameters, Session, Settled, TaskId};
use bytes::{Buf, Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let [how, piece, data @ ..] = data else { return };
    let has = |bit: u8| how & 1 << bit != 0;
    let parameters = Parameters {
        header_digest: has(0) && has(1), // rarely: no mutation hits a checksum
        data_digest: has(0) && has(2),
        segment_bytes: 512,
        max_burst_bytes: 1024,
        first_burst_bytes: 1024,
        initial_r2t: has(3),
        immediate_data: !has(4),
    };
    let names = Names { initiator: "i".to_owned(), target: (how & 0xe0 != 0).then(|| "t".to_owned()) };
    let settled = Settled { names, isid: [0; 6], tsih: 0, cid: 0, parameters, stat_sn: u32::MAX, cmd_sn: 0 };
    let mut session = Session::new(&settled, 4);
    let (mut input, mut out) = (BytesMut::new(), Out::new(&parameters));
    let mut under_way: Vec<TaskId> = Vec::new();
    let mut payload = None;
    for bytes in data.chunks(usize::from(*piece).max(1) * 4) {
        input.extend_from_slice(bytes);
        loop {
            if let Some(length) = payload {
                if input.len() < length {
                    break;
                }
                session.on_payload(&input.copy_to_bytes(length));
                payload = None;
            }
            let Ok(event) = session.on_bytes(&mut input, &mut out) else { return };
            let moved = match event {
                Event::Incomplete => break,
                Event::Payload { length, room, .. } if room % 3 == 0 => {
                    assert!(length > 0 && length <= SEGMENT_BYTES_MAX as usize);
                    payload = Some(length);
                    None
                }
                Event::Payload { .. } => {
                    session.on_no_room();
                    None
                }
                Event::Command { task, cdb, .. } => {
                    session.on_admitted(task, u32::from(cdb[15]) * 64);
                    Some(task)
                }
                Event::Moved(task) => Some(task),
                Event::Manage(manage) => {
                    if let Ok(task) = manage.referenced {
                        under_way.retain(|other| *other != task);
                        session.remove(task);
                    }
                    session.on_managed(manage.tag, 0, &mut out);
                    None
                }
                Event::SendTargets(_) => {
                    session.on_targets(&[], &mut out);
                    None
                }
                Event::Logout { tag } => return session.on_logged_out(tag, &mut out),
                Event::Pong(_) | Event::Done => None,
            };
            match moved.map(|task| (task, session.next(task))) {
                Some((task, Next::Solicit(_))) => session.solicit(task, &mut out),
                Some((task, Next::Begin)) => under_way.push(task),
                _ => {}
            }
            // Commands stay under way in pairs, so that aborts find some.
            if under_way.len() > 2 {
                let task = under_way.remove(0);
                session.respond(task, 0, &[], vec![Bytes::from_static(&[0; 700])], &mut out);
            }
            assert!(session.tasks().len() <= session.tasks_max() as usize);
            out.advance(out.left());
        }
    }
});
