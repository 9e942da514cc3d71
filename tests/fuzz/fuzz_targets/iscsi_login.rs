//! What an iSCSI initiator says until it is logged in: whole requests, or the text of one.
#![no_main]

use ashlar_driver_iscsi::protocol::spec::{FINAL, IMMEDIATE, LOGIN_REQUEST};
use ashlar_driver_iscsi::protocol::{Access, Bhs, Challenge, Chap, Credentials, Login, LoginEvent, Manners, padding};
use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((how, data)) = data.split_first() else { return };
    let credentials = |name: &str| Credentials { name: name.to_owned(), secret: name.as_bytes().to_vec() };
    let chap = Chap::new(credentials("a"), Some(credentials("b"))).expect("two secrets");
    let access = if how & 1 == 0 { Access::Free } else { Access::Chap(chap) };
    let manners = Manners { portal_group: 1, commands_max: 8, allows_md5: true };
    let mut login = Login::new(manners, Challenge { id: 1, bytes: [1; 32] });
    let mut out = Vec::new();
    let mut input = BytesMut::new();
    if how & 2 == 0 {
        input.extend_from_slice(data);
    } else {
        // Each line is the text of a request: to the operational stage, or to the session.
        for (n, text) in data.split(|byte| *byte == b'\n').enumerate() {
            let text = &text[..text.len().min(8192)];
            let flags = FINAL | if how & 4 == 0 && n == 0 { 0x01 } else { 0x07 };
            let header = Bhs::new(LOGIN_REQUEST | IMMEDIATE, flags).with(5, &(text.len() as u32).to_be_bytes()[1..]);
            input.extend_from_slice(&header.0);
            input.extend_from_slice(text);
            input.extend_from_slice(&[0; 3][..padding(text.len())]);
        }
    }
    loop {
        let event = login.on_bytes(&mut input, &mut out).and_then(|event| match event {
            LoginEvent::Named(_) => login.on_access(access.clone(), &mut out),
            event => Ok(event),
        });
        match event {
            Ok(LoginEvent::Answered) => {}
            Ok(LoginEvent::Settled(settled)) => {
                assert!((512..1 << 24).contains(&settled.parameters.segment_bytes));
                return login.on_opened(1, &mut out);
            }
            Ok(_) => return,
            Err(refusal) => return login.refuse(&refusal, &mut out),
        }
        assert!(out.len() < 1 << 20, "few requests, and short answers");
    }
});
