//! What is wrong in a received request or answer is refused.

use super::*;
use ashlar_types::export::Principal;

fn received(bytes: Vec<u8>) -> Result<ControlRequest, ProtoError> {
    let request = Some(proto::control_request::Request::Tagged(bytes));
    proto::ControlRequest { level: Level::NEWEST.0, request }.try_into()
}

/// Receives the request after `old` was replaced in its tagged form.
fn tampered(request: &ControlRequest, old: &[u8], new: &[u8]) -> Result<ControlRequest, ProtoError> {
    let bytes = tagged::encode(request);
    let at = bytes.windows(old.len()).position(|window| window == old).expect("the bytes to replace");
    received([&bytes[..at], new, &bytes[at + old.len()..]].concat())
}

#[test]
fn a_tagged_request_with_a_bad_name_key_number_or_variant_is_refused() {
    use ControlRequest as R;
    let coded = R::PoolCreate { spec: Box::new(PoolSpec::coded(name("p"), code(), None)), code: Some(code()) };
    let cases: [(R, &[u8], &[u8]); 7] = [
        (R::VolumeShow { name: name("xyz") }, b"xyz", b"x z"),
        (R::Detach { name: disk("v@xyz"), gateway: None }, b"xyz", b"x@z"),
        (R::RecordsOf { prefix: String::new(), after: Some(key("xyz")) }, b"xyz", b"x z"),
        (R::pool_create(name("p"), 3, None, None), b"replicas\x03", b"replicas\xcd\x01\x2c"),
        (coded, b"code\x92\x04", b"code\x92\x01"),
        (R::VolumeSet { name: name("v"), provision: Provision::Thin }, b"Thin", b"Slim"),
        (R::VolumeExtend { name: name("v"), size: 1 }, b"\x82\xa4name\xa1v", b"\x81"),
    ];
    for (request, old, new) in cases {
        assert!(matches!(tampered(&request, old, new), Err(ProtoError::Tagged { .. })), "{request:?}");
    }
    assert!(matches!(received(vec![0xc1]), Err(ProtoError::Tagged { .. })));
}

#[test]
fn both_forms_check_access_lists_nesting_and_disk_marks() {
    use ControlRequest as R;
    let in_records =
        |command| R::RecordsChange(Box::new(RecordsChange { command: Some(command), ..Default::default() }));
    let encrypt = |request| R::Encrypt(Box::new(request));
    let allow = vec![Principal::Network { address: [10, 0, 0, 0].into(), prefix: 33 }];
    let policy = Box::new(ExportPolicy { allow, ..ExportPolicy::default() });
    let set = R::AttachmentSetPolicy { name: disk("v"), attachment: AttachmentId(1), policy: policy.clone() };
    let attach = R::Attach { name: disk("v"), gateway: "g".into(), mode: AttachMode::Force, read_only: true, policy };
    let start = |batch| R::OsdStart {
        process: Box::new(OsdProcess { osd: OsdId(1), boot: BOOT, address: "a".into(), host: "h".into(), capacity: 9 }),
        disk: Box::new(DiskEvidence { mark: DiskMark { batch, ..DiskMark::default() }, ..DiskEvidence::default() }),
        hardware: None,
    };
    for level in [Level::SEVEN, Level::EIGHT] {
        let sent = |request: R| ControlRequest::try_from(encode_request(&request, level));
        for request in [set.clone(), attach.clone(), in_records(attach.clone())] {
            assert!(matches!(sent(request), Err(ProtoError::Principal(_))));
        }
        assert!(sent(in_records(encrypt(R::PoolList))).is_ok());
        assert!(matches!(sent(in_records(encrypt(encrypt(R::PoolList)))), Err(ProtoError::Range { .. })));
        assert_eq!(sent(start(5)), Ok(start(0)));
    }
}

#[test]
fn an_unknown_field_is_skipped_only_in_a_report() {
    let (osd, boot) = (OsdId(1), BOOT);
    let report = ControlRequest::OsdStarting { osd, boot, io_bytes: 2 };
    assert_eq!(tampered(&report, b"\x83\xa3osd", b"\x84\xa3new\x01\xa3osd"), Ok(report));
    let logged = tampered(&ControlRequest::OsdStopping { osd, boot }, b"\x82\xa3osd", b"\x83\xa3new\x01\xa3osd");
    assert!(matches!(logged, Err(ProtoError::Tagged { source: tagged::TaggedError::UnknownField(_), .. })));
}

#[test]
fn a_tagged_answer_is_checked_too() {
    use ControlReply as R;
    let pool = PoolInfo { pg_count: 0, ..view().pools[&PoolId(3)].clone() };
    let page = R::Page { items: Box::new(R::Done { revision: Revision(1) }), next: None };
    for reply in [R::Pool(pool.clone()), R::Pools(vec![pool]), page, R::View(Box::default())] {
        let answer = Some(proto::control_answer::Answer::Tagged(tagged::encode(&Ok::<_, ControlError>(&reply))));
        assert!(Result::<ControlReply, ControlError>::try_from(proto::ControlAnswer { answer }).is_err(), "{reply:?}");
    }
}
