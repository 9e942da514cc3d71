//! Extended headers, filters of block status, and the contexts of snapshots.

use super::*;

const SIZE: u64 = 1 << 42;

fn with_snapshots(count: u64) -> Offer {
    let snapshots = (0..count).map(|number| Snapshot { name: format!("s{number}"), layer: LayerId(number) }).collect();
    Offer { snapshots, ..disk(false) }
}

/// With `base:allocation` as context 1 and the changes since a snapshot as 2.
fn transmitting() -> Session {
    let ((mut session, _), offer) = (haggling(3), with_snapshots(3));
    assert_eq!(reply_types(&answered(&mut session, NBD_OPT_EXTENDED_HEADERS, &[])), [NBD_REP_ACK]);
    opened(&mut session, NBD_OPT_SET_META_CONTEXT, &query(&["qemu:dirty-bitmap:s2", "base:allocation"]), &offer);
    let (settled, out) = opened(&mut session, NBD_OPT_GO, &go(), &offer);
    assert_eq!(settled, Some(style(Headers::Extended, &[Context::Allocation, Context::ChangedSince(LayerId(2))])));
    assert_eq!(out[30..32], hex("1ded"), "with NBD_FLAG_BLOCK_STATUS_PAYLOAD");
    session
}

#[test]
fn who_only_asks_is_told_of_filters_before_it_has_selected_a_context() {
    let (mut session, _) = haggling(3);
    assert_eq!(opened(&mut session, NBD_OPT_INFO, &go(), &disk(false)).1[30..32], hex("0d6d"));
    answered(&mut session, NBD_OPT_EXTENDED_HEADERS, &[]);
    assert_eq!(opened(&mut session, NBD_OPT_INFO, &go(), &disk(false)).1[30..32], hex("1ded"));
    assert_eq!(opened(&mut session, NBD_OPT_GO, &go(), &disk(false)).1[30..32], hex("0ded"));
}

fn extended(flags: u16, kind: u16, len: u64, payload: &[u8]) -> BytesMut {
    let head = hex(&format!("21e41c71 {flags:04x} {kind:04x} 0000000000c00c1e 0000000000000200 {len:016x}"));
    [&head, payload].concat()[..].into()
}

fn filtered(payload: &str) -> BytesMut {
    extended(NBD_CMD_FLAG_PAYLOAD_LEN, NBD_CMD_BLOCK_STATUS, hex(payload).len() as u64, &hex(payload))
}

#[test]
fn extended_headers_take_precedence_and_rule_the_old_ways_out() {
    let (mut session, mut out) = haggling(3);
    answered(&mut session, NBD_OPT_STRUCTURED_REPLY, &[]);
    answered(&mut session, NBD_OPT_EXTENDED_HEADERS, &[]);
    assert_eq!(reply_types(&answered(&mut session, NBD_OPT_STRUCTURED_REPLY, &[])), [NBD_REP_ERR_EXT_HEADER_REQD]);
    assert_eq!(
        opened(&mut session, NBD_OPT_INFO, &go(), &disk(false)).1[30..32],
        hex("1ded"),
        "with DF, as with structured replies"
    );
    assert_eq!(session.on_bytes(&mut option(NBD_OPT_EXPORT_NAME, b"d"), &mut out), Err(Violation::ExportNameExtended));
    let compact = transmitting().on_bytes(&mut request(0, NBD_CMD_FLUSH, 0, 0), &mut out);
    assert_eq!(compact, Err(Violation::RequestMagic(NBD_REQUEST_MAGIC)));
}

#[test]
fn a_length_is_an_effect_of_64_bits_or_a_payload_as_the_flag_says() {
    let mut session = transmitting();
    let mut ask = |bytes| event(&mut session, bytes, SIZE);
    let asked = |command, len| Request { cookie: 0xc00c1e, command, offset: 0x200, len };
    assert_eq!(ask(extended(0, NBD_CMD_TRIM, 1 << 41, &[])), Event::Request(asked(Command::Trim, 1 << 41)));
    assert_eq!(
        ask(extended(0, NBD_CMD_BLOCK_STATUS, 1 << 41, &[])),
        Event::Request(asked(status(false, 2, true), 1 << 41))
    );
    let refused = [
        (extended(0, NBD_CMD_READ, (1 << 32) + 1, &[]), NBD_EINVAL),
        (extended(0, NBD_CMD_WRITE_ZEROES, u64::MAX, &[]), NBD_ENOSPC),
        (extended(NBD_CMD_FLAG_PAYLOAD_LEN, NBD_CMD_READ, 3, b"abc"), NBD_EINVAL),
        (extended(NBD_CMD_FLAG_PAYLOAD_LEN, 99, 3, b"abc"), NBD_EINVAL),
    ];
    for (bytes, error) in refused {
        let event = ask(bytes);
        assert_eq!(error_of(&event), error);
        assert!(
            matches!(event, Event::Refused { request: Request { offset: 0x200, .. }, .. }),
            "its reply has the offset"
        );
    }
    assert_eq!(
        ask(extended(NBD_CMD_FLAG_PAYLOAD_LEN, NBD_CMD_WRITE, 3, &[])),
        Event::Payload(asked(Command::Write, 3))
    );
    let as_qemu_does = event(&mut transmitting(), extended(0, NBD_CMD_WRITE, 3, &[]), SIZE);
    assert_eq!(as_qemu_does, Event::Payload(asked(Command::Write, 3)));
    let mut huge = extended(NBD_CMD_FLAG_PAYLOAD_LEN, NBD_CMD_BLOCK_STATUS, 1 << 32, &[]);
    assert_eq!(transmitting().on_bytes(&mut huge, &mut BytesMut::new()), Err(Violation::PayloadTooLong(1 << 32)));
}

#[test]
fn a_filter_chooses_among_the_contexts_and_a_wrong_one_is_consumed_and_refused() {
    let mut session = transmitting();
    let (whole, mut out) = (filtered("0000000000001000 00000001"), BytesMut::new());
    for cut in 0..whole.len() {
        assert_eq!(session.on_bytes(&mut whole[..cut].into(), &mut out), Ok(Event::Incomplete));
    }
    let first = Request { cookie: 0xc00c1e, command: status(false, 1, false), offset: 0x200, len: 0x1000 };
    assert_eq!(event(&mut session, whole, SIZE), Event::Request(first));
    let Event::Request(second) = event(&mut session, filtered("0000000000001000 00000002"), SIZE) else { panic!() };
    let unwritten = ashlar_types::LayerExtent { len: 0x1000, layer: None, has_data: false };
    style(Headers::Extended, &[Context::Allocation, Context::Depth]).layers_status(&second, &[unwritten], &mut out);
    assert_eq!(
        (out.len(), &out[4..6], &out[32..36]),
        (56, &[0, 1][..], &[0, 0, 0, 2][..]),
        "one chunk, final, of id 2"
    );
    let many = "00000001".repeat(100);
    for ids in ["", "00000000", "00000003", "00000021", "ffffffff", "00000001 00000001", "00000001 00", &many] {
        let wrong = filtered(&format!("0000000000001000 {ids}"));
        assert_eq!(error_of(&event(&mut session, wrong, SIZE)), NBD_EINVAL, "{ids}");
    }
    for payload in ["", "00001000", "0000000000000000 00000001", "ffffffffffffffff 00000001"] {
        assert_eq!(error_of(&event(&mut session, filtered(payload), SIZE)), NBD_EINVAL, "{payload}");
    }
}

#[test]
fn each_snapshot_has_two_contexts_and_they_are_looked_up_only_for_who_may_mean_them() {
    let (mut session, _) = haggling(3);
    let cases: [(&[&str], bool, usize); 7] = [
        (&[], true, 2 + 2 * 3),
        (&["qemu:"], true, 1 + 3),
        (&["ashlar:", "qemu:dirty-bitmap:"], true, 3 + 3),
        (&["ashlar:changed-since:s1"], true, 1),
        (&["ashlar:changed-since:s"], true, 0),
        (&["ashlar:changed"], false, 0),
        (&["base:", "qemu:allocation-depth"], false, 2),
    ];
    for (queries, with_snapshots, listed) in cases {
        let mut out = BytesMut::new();
        let event = session.on_bytes(&mut option(NBD_OPT_LIST_META_CONTEXT, &query(queries)), &mut out);
        assert_eq!(event, Ok(Event::Open { name: "d".to_owned(), with_snapshots }), "{queries:?}");
        assert_eq!(session.on_opened(Ok(&self::with_snapshots(3)), &mut out), Ok(None));
        assert_eq!(reply_types(&out).len(), listed + 1, "{queries:?}");
    }
    answered(&mut session, NBD_OPT_STRUCTURED_REPLY, &[]);
    let names: Vec<String> = (0..=CONTEXTS_MAX).map(|number| format!("{CHANGED_SINCE}s{number}")).collect();
    let too_many = query(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let (_, out) = opened(&mut session, NBD_OPT_SET_META_CONTEXT, &too_many, &with_snapshots(99));
    assert_eq!(reply_types(&out), [NBD_REP_ERR_TOO_BIG]);
}
