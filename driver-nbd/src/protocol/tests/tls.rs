//! "FORCEDTLS mode".

use super::*;

#[test]
fn before_tls_nothing_is_told_and_nothing_is_remembered() {
    let (mut session, mut out) = haggling_with(Tls::Required, 3);
    let too_long = vec![0; OPTION_BYTES_MAX as usize + 1];
    let options: [(u32, &[u8]); 7] = [
        (NBD_OPT_LIST, &[]),
        (NBD_OPT_STRUCTURED_REPLY, &[]),
        (NBD_OPT_EXTENDED_HEADERS, &[]),
        (NBD_OPT_SET_META_CONTEXT, &query(&[BASE_ALLOCATION])),
        (NBD_OPT_GO, &go()),
        (NBD_OPT_INFO, &too_long),
        (99, &[]),
    ];
    for (kind, data) in options {
        assert_eq!(reply_types(&answered(&mut session, kind, data)), [NBD_REP_ERR_TLS_REQD], "option {kind}");
    }
    assert_eq!(reply_types(&answered(&mut session, NBD_OPT_STARTTLS, b"x")), [NBD_REP_ERR_INVALID]);
    assert_eq!(session.on_bytes(&mut option(NBD_OPT_STARTTLS, &[]), &mut out), Ok(Event::StartTls));
    assert_eq!(out, hex("0003e889045565a9 00000005 00000001 00000000"));
    assert_eq!(reply_types(&answered(&mut session, NBD_OPT_STARTTLS, &[])), [NBD_REP_ERR_INVALID]);
    assert_eq!(opened(&mut session, NBD_OPT_GO, &go(), &disk(false)).0, Some(ReplyStyle::default()), "H3");
}

#[test]
fn who_can_not_be_told_that_tls_is_required_is_closed() {
    let (mut session, mut out) = haggling_with(Tls::Required, 3);
    assert_eq!(session.on_bytes(&mut option(NBD_OPT_EXPORT_NAME, b"d"), &mut out), Err(Violation::WithoutTls));
    let mut not_fixed = BytesMut::from(&[0, 0, 0, 2][..]);
    assert_eq!(Session::new(Tls::Required, &mut out).on_bytes(&mut not_fixed, &mut out), Err(Violation::WithoutTls));
}
