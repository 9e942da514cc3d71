//! Golden bytes: what stands on the wire, spelled out by hand from the specification.

mod extended;
mod replies;
mod tls;

use super::spec::*;
use super::*;
use ashlar_types::{DeviceInfo, LayerId, SectorSize};
use bytes::{BufMut, BytesMut};

const READ: Command = Command::Read { whole: false };
const GREETING: &str = "4e42444d41474943 49484156454f5054 0003";

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let digit = |byte: u8| (byte as char).to_digit(16).expect("filtered") as u8;
    digits.chunks(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}

fn disk(read_only: bool) -> Offer {
    let device =
        DeviceInfo { size: 0x10_0000, sector_size: SectorSize::Bytes512, read_only, description: "a disk".to_owned() };
    Offer { name: "d".to_owned(), device, is_unbounded: false, is_resizable: false, snapshots: Vec::new() }
}

fn style(headers: Headers, contexts: &[Context]) -> ReplyStyle {
    ReplyStyle { headers, contexts: contexts.to_vec() }
}

/// Of the first `count` contexts.
fn status(one: bool, count: usize, by_layers: bool) -> Command {
    Command::BlockStatus { one, contexts: ContextIds::all(&vec![Context::Allocation; count]), by_layers }
}

fn go() -> Vec<u8> {
    [string("d"), vec![0, 0]].concat()
}

fn query(queries: &[&str]) -> Vec<u8> {
    let mut data = [string("d"), (queries.len() as u32).to_be_bytes().to_vec()].concat();
    queries.iter().for_each(|query| data.extend(string(query)));
    data
}

/// A session after the client's flags, and what it has said since.
fn haggling(client_flags: u32) -> (Session, BytesMut) {
    haggling_with(Tls::Absent, client_flags)
}

fn haggling_with(tls: Tls, client_flags: u32) -> (Session, BytesMut) {
    let mut out = BytesMut::new();
    let mut session = Session::new(tls, &mut out);
    assert_eq!(out, hex(GREETING));
    out.clear();
    let mut input = BytesMut::from(&client_flags.to_be_bytes()[..]);
    assert_eq!(session.on_bytes(&mut input, &mut out), Ok(Event::Answered));
    assert_eq!(session.on_bytes(&mut input, &mut out), Ok(Event::Incomplete));
    (session, out)
}

fn option(kind: u32, data: &[u8]) -> BytesMut {
    let mut bytes = BytesMut::new();
    bytes.put_u64(IHAVEOPT);
    bytes.put_u32(kind);
    bytes.put_u32(data.len() as u32);
    bytes.extend_from_slice(data);
    bytes
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat()
}

/// Sends an option that is answered without the shell's help.
fn answered(session: &mut Session, kind: u32, data: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    assert_eq!(session.on_bytes(&mut option(kind, data), &mut out), Ok(Event::Answered));
    out
}

/// Sends an option that names an export, which the shell has.
fn opened(session: &mut Session, kind: u32, data: &[u8], info: &Offer) -> (Option<ReplyStyle>, BytesMut) {
    let mut out = BytesMut::new();
    let event = session.on_bytes(&mut option(kind, data), &mut out).expect("a good option");
    assert!(matches!(event, Event::Open { .. }), "{event:?}");
    let style = session.on_opened(Ok(info), &mut out).expect("the export is there");
    (style, out)
}

/// The reply types of the option replies in `out`.
fn reply_types(mut out: &[u8]) -> Vec<u32> {
    let mut types = Vec::new();
    while !out.is_empty() {
        assert_eq!(out[..8], NBD_OPT_REPLY_MAGIC.to_be_bytes());
        types.push(u32::from_be_bytes(out[12..16].try_into().expect("four bytes")));
        let len = u32::from_be_bytes(out[16..20].try_into().expect("four bytes")) as usize;
        out = &out[20 + len..];
    }
    types
}

fn transmitting(structured: bool, allocation: bool, info: &Offer) -> Session {
    let (mut session, _) = haggling(3);
    if structured {
        answered(&mut session, NBD_OPT_STRUCTURED_REPLY, &[]);
    }
    if allocation {
        let data = [string("d"), vec![0, 0, 0, 1], string("base:allocation")].concat();
        opened(&mut session, NBD_OPT_SET_META_CONTEXT, &data, info);
    }
    let (style, _) = opened(&mut session, NBD_OPT_GO, &[string("d"), vec![0, 0]].concat(), info);
    assert_eq!(style.expect("transmitting").headers, if structured { Headers::Structured } else { Headers::Simple });
    session
}

fn request(flags: u16, kind: u16, offset: u64, len: u32) -> BytesMut {
    let mut bytes = BytesMut::new();
    bytes.put_u32(NBD_REQUEST_MAGIC);
    bytes.put_u16(flags);
    bytes.put_u16(kind);
    bytes.put_u64(0xc00c1e);
    bytes.put_u64(offset);
    bytes.put_u32(len);
    bytes
}

/// What becomes of one request, its size looked up when asked for.
fn event(session: &mut Session, mut bytes: BytesMut, size: u64) -> Event {
    let mut out = BytesMut::new();
    let mut event = session.on_bytes(&mut bytes, &mut out).expect("no violation");
    if event == Event::Size {
        session.on_size(size);
        event = session.on_bytes(&mut bytes, &mut out).expect("no violation");
    }
    assert!(out.is_empty() && bytes.is_empty());
    event
}

fn error_of(event: &Event) -> u32 {
    match event {
        Event::Refused { request: Request { cookie: 0xc00c1e, .. }, failure } => failure.error,
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn export_name_is_answered_with_size_flags_and_padding_unless_waived() {
    for (client_flags, padding) in [(1, 124), (3, 0)] {
        let (mut session, _) = haggling(client_flags);
        let (style, out) = opened(&mut session, NBD_OPT_EXPORT_NAME, b"d", &disk(false));
        assert_eq!(style, Some(ReplyStyle::default()));
        let mut expected = hex("0000000000100000 0d6d");
        expected.resize(10 + padding, 0);
        assert_eq!(out, expected);
    }
}

#[test]
fn go_tells_all_that_was_asked_for() {
    let (mut session, _) = haggling(3);
    assert_eq!(answered(&mut session, 8, &[]), hex("0003e889045565a9 00000008 00000001 00000000"));
    let wanted = hex("00000001 64 0004 0001 0002 0003 00ff");
    let (style, out) = opened(&mut session, NBD_OPT_GO, &wanted, &disk(false));
    assert_eq!(style, Some(self::style(Headers::Structured, &[])));
    let expected = [
        "0003e889045565a9 00000007 00000003 0000000c 0000 0000000000100000 0ded",
        "0003e889045565a9 00000007 00000003 00000003 0001 64",
        "0003e889045565a9 00000007 00000003 00000008 0002 61206469736b",
        "0003e889045565a9 00000007 00000003 0000000e 0003 00000001 00001000 02000000",
        "0003e889045565a9 00000007 00000001 00000000",
    ];
    assert_eq!(out, hex(&expected.concat()));
}

#[test]
fn info_leaves_the_handshake_going_and_tells_only_what_was_asked_for() {
    let (mut session, _) = haggling(3);
    let (style, out) = opened(&mut session, NBD_OPT_INFO, &[string("d"), vec![0, 0]].concat(), &disk(true));
    assert_eq!(style, None);
    let expected = [
        "0003e889045565a9 00000006 00000003 0000000c 0000 0000000000100000 050f",
        "0003e889045565a9 00000006 00000001 00000000",
    ];
    assert_eq!(out, hex(&expected.concat()));
}

#[test]
fn list_names_and_describes_each_export() {
    let (mut session, mut out) = haggling(3);
    assert_eq!(session.on_bytes(&mut option(NBD_OPT_LIST, &[]), &mut out), Ok(Event::List));
    session.on_exports(Ok([("a", ""), ("bc", "d")].into_iter()), &mut out);
    let expected = [
        "0003e889045565a9 00000003 00000002 00000005 00000001 61",
        "0003e889045565a9 00000003 00000002 00000007 00000002 6263 64",
        "0003e889045565a9 00000003 00000001 00000000",
    ];
    assert_eq!(out, hex(&expected.concat()));
}

#[test]
fn abort_is_acknowledged_then_ends_the_connection() {
    let (mut session, mut out) = haggling(3);
    assert_eq!(session.on_bytes(&mut option(NBD_OPT_ABORT, b"ignored"), &mut out), Ok(Event::Disconnect));
    assert_eq!(out, hex("0003e889045565a9 00000002 00000001 00000000"));
}

#[test]
fn options_that_cannot_be_are_refused_and_the_next_one_is_heard() {
    let (mut session, _) = haggling(3);
    let too_long = vec![0; OPTION_BYTES_MAX as usize + 1];
    let garbage = [string("d"), vec![0, 9]].concat();
    let cases: [(u32, &[u8], u32); 11] = [
        (NBD_OPT_STARTTLS, &[], NBD_REP_ERR_POLICY),
        (NBD_OPT_STARTTLS, b"x", NBD_REP_ERR_INVALID),
        (NBD_OPT_EXTENDED_HEADERS, b"x", NBD_REP_ERR_INVALID),
        (4, b"peek", NBD_REP_ERR_UNSUP),
        (0xffff_ffff, &too_long, NBD_REP_ERR_UNSUP),
        (NBD_OPT_LIST, b"x", NBD_REP_ERR_INVALID),
        (NBD_OPT_STRUCTURED_REPLY, b"x", NBD_REP_ERR_INVALID),
        (NBD_OPT_GO, &garbage, NBD_REP_ERR_INVALID),
        (NBD_OPT_INFO, &[], NBD_REP_ERR_INVALID),
        (NBD_OPT_INFO, &too_long, NBD_REP_ERR_TOO_BIG),
        (NBD_OPT_SET_META_CONTEXT, &[], NBD_REP_ERR_INVALID), // before structured replies
    ];
    for (kind, data, expected) in cases {
        assert_eq!(reply_types(&answered(&mut session, kind, data)), [expected], "option {kind}");
    }
    assert_eq!(reply_types(&answered(&mut session, NBD_OPT_STRUCTURED_REPLY, &[])), [NBD_REP_ACK]);
}

#[test]
fn an_option_longer_than_the_limit_passes_by_without_being_kept() {
    let (mut session, mut out) = haggling(3);
    let mut input = option(NBD_OPT_GO, &[]);
    input[12..16].copy_from_slice(&SKIPPED_OPTION_BYTES_MAX.to_be_bytes());
    let mut left = u64::from(SKIPPED_OPTION_BYTES_MAX);
    while left > 0 {
        assert_eq!(session.on_bytes(&mut input, &mut out), Ok(Event::Incomplete));
        assert!(input.is_empty(), "a skipped option is not buffered");
        let now = left.min(1 << 20);
        input.resize(now as usize, 0);
        left -= now;
    }
    assert_eq!(session.on_bytes(&mut input, &mut out), Ok(Event::Answered));
    assert_eq!(reply_types(&out), [NBD_REP_ERR_TOO_BIG]);
}

#[test]
fn an_option_that_claims_gigabytes_is_not_waited_for() {
    let (mut session, mut out) = haggling(3);
    let mut input = option(NBD_OPT_GO, &[]);
    input[12..16].copy_from_slice(&u32::MAX.to_be_bytes());
    assert_eq!(session.on_bytes(&mut input, &mut out), Ok(Event::Disconnect));
    assert_eq!(reply_types(&out), [NBD_REP_ERR_TOO_BIG]);
}

#[test]
fn exports_that_cannot_be_had_are_refused_with_the_reason() {
    let refusals = [
        (OpenError::Unknown("who?".to_owned()), NBD_REP_ERR_UNKNOWN),
        (OpenError::Busy("taken".to_owned()), NBD_REP_ERR_POLICY),
        (OpenError::Unavailable("no answer".to_owned()), NBD_REP_ERR_POLICY),
        (OpenError::ShuttingDown, NBD_REP_ERR_SHUTDOWN),
    ];
    for (refusal, expected) in refusals {
        let (mut session, mut out) = haggling(3);
        let go = option(NBD_OPT_GO, &[string("d"), vec![0, 0]].concat());
        assert_eq!(
            session.on_bytes(&mut go.clone(), &mut out),
            Ok(Event::Open { name: "d".to_owned(), with_snapshots: false })
        );
        assert_eq!(session.on_opened(Err(refusal.clone()), &mut out), Ok(None));
        assert_eq!(reply_types(&out), [expected]);
        assert!(out.ends_with(refusal.to_string().as_bytes()));
        let mut name = option(NBD_OPT_EXPORT_NAME, b"d");
        assert_eq!(
            session.on_bytes(&mut name, &mut out),
            Ok(Event::Open { name: "d".to_owned(), with_snapshots: false })
        );
        assert_eq!(session.on_opened(Err(refusal.clone()), &mut out), Err(Violation::ExportRefused(refusal)));
    }
}

#[test]
fn contexts_are_selected_by_exact_name_and_for_one_export() {
    let found = |contexts: usize| {
        let replies = std::iter::repeat_n(NBD_REP_META_CONTEXT, contexts);
        replies.chain([NBD_REP_ACK]).collect::<Vec<u32>>()
    };
    let (mut session, _) = haggling(3);
    answered(&mut session, NBD_OPT_STRUCTURED_REPLY, &[]);
    let cases: [(&[&str], usize, usize); 10] = [
        (&[], 2, 0), // "If zero queries are sent": all when listing, none when setting
        (&["base:"], 1, 0),
        (&["base:allocation"], 1, 1),
        (&["qemu:dirty-bitmap:x", "base:allocation"], 1, 1),
        (&["base:other"], 0, 0),
        (&["no colon"], 0, 0),
        (&["qemu:"], 1, 0),
        (&["qemu:allocation-depth"], 1, 1),
        (&["qemu:dirty-bitmap:"], 0, 0),
        (&["qemu:allocation-depth", "base:allocation", "qemu:allocation-depth"], 2, 2),
    ];
    for (queries, listed, set) in cases {
        for (kind, expected) in [(NBD_OPT_LIST_META_CONTEXT, listed), (NBD_OPT_SET_META_CONTEXT, set)] {
            let (_, out) = opened(&mut session, kind, &query(queries), &disk(false));
            assert_eq!(reply_types(&out), found(expected), "{kind} {queries:?}");
        }
    }
    let (_, out) = opened(&mut session, NBD_OPT_SET_META_CONTEXT, &query(&["base:allocation"]), &disk(false));
    let golden = [
        "0003e889045565a9 0000000a 00000004 00000013 00000001 626173653a616c6c6f636174696f6e",
        "0003e889045565a9 0000000a 00000001 00000000",
    ];
    assert_eq!(out, hex(&golden.concat()));
    let (_, out) = opened(&mut session, NBD_OPT_SET_META_CONTEXT, &query(&["qemu:allocation-depth"]), &disk(false));
    let golden = [
        "0003e889045565a9 0000000a 00000004 00000019 00000001 71656d753a616c6c6f636174696f6e2d6465707468",
        "0003e889045565a9 0000000a 00000001 00000000",
    ];
    assert_eq!(out, hex(&golden.concat()));
    // Selected for "d", not for "e".
    opened(&mut session, NBD_OPT_GO, &[string("e"), vec![0, 0]].concat(), &disk(false));
    assert_eq!(error_of(&event(&mut session, request(0, NBD_CMD_BLOCK_STATUS, 0, 512), 0)), NBD_EINVAL);
}

#[test]
fn a_failed_selection_deselects() {
    let (mut session, _) = haggling(3);
    answered(&mut session, NBD_OPT_STRUCTURED_REPLY, &[]);
    let select = [string("d"), vec![0, 0, 0, 1], string("base:allocation")].concat();
    opened(&mut session, NBD_OPT_SET_META_CONTEXT, &select, &disk(false));
    assert_eq!(reply_types(&answered(&mut session, NBD_OPT_SET_META_CONTEXT, b"bad")), [NBD_REP_ERR_INVALID]);
    opened(&mut session, NBD_OPT_GO, &[string("d"), vec![0, 0]].concat(), &disk(false));
    assert_eq!(
        error_of(&event(&mut session, request(0, NBD_CMD_BLOCK_STATUS, 0, 512), 0)),
        NBD_EINVAL,
        "a failed selection leaves no context selected"
    );
}

#[test]
fn garbage_ends_the_connection_at_its_first_wrong_byte() {
    let mut out = BytesMut::new();
    let mut session = Session::new(Tls::Absent, &mut out);
    let mut flags = BytesMut::from(&[0, 0, 0, 4][..]);
    assert_eq!(session.on_bytes(&mut flags, &mut out), Err(Violation::ClientFlags(4)));
    let (mut session, mut out) = haggling(3);
    let mut http = BytesMut::from(&b"GET"[..]);
    assert!(matches!(session.on_bytes(&mut http, &mut out), Err(Violation::OptionMagic(_))));
    let (mut session, mut out) = haggling(3);
    let long_name = option(NBD_OPT_EXPORT_NAME, &vec![b'x'; STRING_BYTES_MAX + 1]);
    assert_eq!(session.on_bytes(&mut long_name.clone(), &mut out), Err(Violation::ExportNameTooLong(4097)));
    let mut session = transmitting(true, false, &disk(false));
    let mut reply = BytesMut::from(&[0x67][..]);
    assert_eq!(session.on_bytes(&mut reply, &mut out), Err(Violation::RequestMagic(0x6700_0000)));
    let mut session = transmitting(true, false, &disk(false));
    let mut huge = request(0, NBD_CMD_WRITE, 0, SKIPPED_BYTES_MAX + 1);
    assert_eq!(session.on_bytes(&mut huge, &mut out), Err(Violation::PayloadTooLong(u64::from(SKIPPED_BYTES_MAX) + 1)));
}

#[test]
fn requests_are_admitted_or_refused_as_specified() {
    const SIZE: u64 = 0x10_0000;
    let ok = |command, offset, len| Event::Request(Request { cookie: 0xc00c1e, command, offset, len });
    let mut session = transmitting(true, true, &disk(false));
    let mut ask = |flags, kind, offset, len| event(&mut session, request(flags, kind, offset, len), SIZE);
    assert_eq!(ask(NBD_CMD_FLAG_FUA | NBD_CMD_FLAG_DF, 0, 1, 3), ok(Command::Read { whole: true }, 1, 3));
    assert_eq!(ask(0, NBD_CMD_CACHE, 1, 3), ok(Command::Cache, 1, 3));
    assert_eq!(ask(16, NBD_CMD_WRITE_ZEROES, 0, 8), ok(Command::WriteZeroes { keep_allocated: false }, 0, 8));
    assert_eq!(ask(1, NBD_CMD_FLUSH, 0, 0), ok(Command::Flush, 0, 0));
    assert_eq!(ask(1, NBD_CMD_TRIM, SIZE - 1, 1), ok(Command::Trim, SIZE - 1, 1));
    assert_eq!(ask(2, NBD_CMD_WRITE_ZEROES, 0, 8), ok(Command::WriteZeroes { keep_allocated: true }, 0, 8));
    assert_eq!(ask(0, NBD_CMD_WRITE_ZEROES, 0, 8), ok(Command::WriteZeroes { keep_allocated: false }, 0, 8));
    assert_eq!(ask(8, NBD_CMD_BLOCK_STATUS, 0, 8), ok(status(true, 1, false), 0, 8));
    assert!(matches!(ask(0, NBD_CMD_READ, SIZE, 0), Event::Empty(_)));
    assert_eq!(ask(0, NBD_CMD_DISC, 0, 0), Event::Disconnect);
    let refused = [
        (0, NBD_CMD_READ, SIZE, 1, NBD_EINVAL),
        (0, NBD_CMD_READ, u64::MAX, 1, NBD_EINVAL),
        (0, NBD_CMD_READ, u64::MAX, u32::MAX, NBD_EINVAL),
        (0, NBD_CMD_READ, 0, PAYLOAD_BYTES_MAX + 1, NBD_EINVAL),
        (NBD_CMD_FLAG_DF, NBD_CMD_READ, 0, PAYLOAD_BYTES_MAX + 1, NBD_EOVERFLOW),
        (NBD_CMD_FLAG_NO_HOLE, NBD_CMD_READ, 0, 1, NBD_EINVAL),
        (0, NBD_CMD_TRIM, SIZE, 1, NBD_EINVAL),
        (0, NBD_CMD_WRITE_ZEROES, SIZE, 1, NBD_ENOSPC),
        (NBD_CMD_FLAG_FAST_ZERO | NBD_CMD_FLAG_NO_HOLE, NBD_CMD_WRITE_ZEROES, 0, 1, NBD_ENOTSUP),
        (0, NBD_CMD_FLUSH, 1, 0, NBD_EINVAL),
        (0, NBD_CMD_BLOCK_STATUS, 0, 0, NBD_EINVAL),
        (0, NBD_CMD_BLOCK_STATUS, SIZE, 1, NBD_EINVAL),
        (0, NBD_CMD_CACHE, SIZE, 512, NBD_EINVAL),
        (NBD_CMD_FLAG_DF, NBD_CMD_CACHE, 0, 512, NBD_EINVAL),
        (NBD_CMD_FLAG_PAYLOAD_LEN, NBD_CMD_BLOCK_STATUS, 0, 12, NBD_EINVAL),
        (0, NBD_CMD_RESIZE, 2 * SIZE, 0, NBD_EINVAL),
        (0, 99, 0, 512, NBD_EINVAL),
        (1 << 15, NBD_CMD_FLUSH, 0, 0, NBD_EINVAL),
    ];
    for (flags, kind, offset, len, error) in refused {
        assert_eq!(error_of(&ask(flags, kind, offset, len)), error, "{flags:#x} {kind} {offset} {len}");
    }
    let mut simple = transmitting(false, false, &disk(false));
    assert_eq!(error_of(&event(&mut simple, request(NBD_CMD_FLAG_DF, 0, 0, 1), SIZE)), NBD_EINVAL);
    let mut frozen = transmitting(true, true, &disk(true));
    for kind in [NBD_CMD_TRIM, NBD_CMD_WRITE_ZEROES, NBD_CMD_RESIZE] {
        assert_eq!(error_of(&event(&mut frozen, request(0, kind, SIZE, 1), SIZE)), NBD_EPERM);
    }
}

#[test]
fn a_refused_writes_payload_is_skipped_before_it_is_answered() {
    let cases = [(false, 0x10_0000, 1000, NBD_ENOSPC), (true, 0, 1000, NBD_EPERM), (false, 0, 40 << 20, NBD_EINVAL)];
    for (read_only, offset, len, error) in cases {
        let mut session = transmitting(false, false, &disk(read_only));
        let mut out = BytesMut::new();
        let mut input = request(0, NBD_CMD_WRITE, offset, len);
        input.put_bytes(7, 10);
        let mut event = session.on_bytes(&mut input, &mut out);
        if event == Ok(Event::Size) {
            session.on_size(0x10_0000);
            event = session.on_bytes(&mut input, &mut out);
        }
        assert_eq!(event, Ok(Event::Incomplete));
        assert!(input.is_empty());
        input.put_bytes(7, len as usize - 10);
        input.extend_from_slice(&request(0, NBD_CMD_FLUSH, 0, 0));
        assert_eq!(error_of(&session.on_bytes(&mut input, &mut out).expect("in step")), error);
        assert!(matches!(session.on_bytes(&mut input, &mut out), Ok(Event::Request(_))), "the stream is in step");
    }
}

#[test]
fn a_grown_device_is_noticed_at_the_first_request_past_its_old_end() {
    let mut session = transmitting(false, false, &disk(false));
    let mut out = BytesMut::new();
    let mut input = request(0, NBD_CMD_READ, 0x10_0000, 512);
    assert_eq!(session.on_bytes(&mut input, &mut out), Ok(Event::Size));
    session.on_size(0x20_0000);
    assert!(matches!(session.on_bytes(&mut input, &mut out), Ok(Event::Request(_))));
    let mut input = request(0, NBD_CMD_READ, 0x10_0000, 512);
    assert!(matches!(session.on_bytes(&mut input, &mut out), Ok(Event::Request(_))), "and remembered");
}

#[test]
fn after_shutdown_everything_is_refused_and_disconnecting_still_works() {
    let mut session = transmitting(true, false, &disk(false));
    session.on_shutdown();
    let mut write = request(0, NBD_CMD_WRITE, 0, 3);
    write.extend_from_slice(b"abc");
    assert_eq!(error_of(&event(&mut session, write, 0)), NBD_ESHUTDOWN);
    assert_eq!(error_of(&event(&mut session, request(0, NBD_CMD_READ, 0, 3), 0)), NBD_ESHUTDOWN);
    assert_eq!(event(&mut session, request(0, NBD_CMD_DISC, 0, 0), 0), Event::Disconnect);
    let (mut session, _) = haggling(3);
    session.on_shutdown();
    assert_eq!(reply_types(&answered(&mut session, NBD_OPT_LIST, &[])), [NBD_REP_ERR_SHUTDOWN]);
}

#[test]
fn a_resizable_export_says_so_and_takes_a_size_beyond_its_end() {
    let (mut session, _) = haggling(3);
    let (_, out) = opened(&mut session, NBD_OPT_EXPORT_NAME, b"d", &Offer { is_resizable: true, ..disk(false) });
    assert_eq!(out, hex("0000000000100000 0f6d"));
    let resize = Request { cookie: 0xc00c1e, command: Command::Resize, offset: 1 << 40, len: 0 };
    assert_eq!(event(&mut session, request(0, NBD_CMD_RESIZE, 1 << 40, 0), 0), Event::Request(resize));
    assert_eq!(error_of(&event(&mut session, request(0, NBD_CMD_RESIZE, 1 << 40, 1), 0)), NBD_EINVAL);
}

#[test]
fn large_sectors_are_announced_to_all_clients_and_enforced_on_those_that_asked() {
    let offer =
        Offer { device: DeviceInfo { sector_size: SectorSize::Bytes4096, ..disk(false).device }, ..disk(false) };
    for (wanted, is_enforced) in [(vec![0, 1, 0, 3], true), (vec![0, 0], false)] {
        let (mut session, _) = haggling(3);
        let (_, out) = opened(&mut session, NBD_OPT_GO, &[string("d"), wanted].concat(), &offer);
        let sizes = hex("0003 00001000 00001000 02000000");
        assert!(out.windows(sizes.len()).any(|bytes| bytes == &sizes[..]));
        let mut is_refused = |offset, len| {
            let event = event(&mut session, request(0, NBD_CMD_READ, offset, len), offer.device.size);
            matches!(event, Event::Refused { failure: Failure { error: NBD_EINVAL, .. }, .. })
        };
        assert!(!is_refused(4096, 8192));
        assert_eq!([is_refused(512, 4096), is_refused(4096, 512)], [is_enforced; 2]);
    }
}
