//! What only the form of release 0.4.0 has. The round trips of both forms are in ../tests/.

use super::AnswerForm;
use crate::proto::control_answer::Answer;
use crate::proto::control_reply::Reply;
use crate::proto::control_request::Request as Kind;
use crate::tests::{BASE, daemon_report, disk, grant, group, name, records_change, snapshot, volume};
use crate::{ProtoError, proto};
use ashlar_types::control::*;
use ashlar_types::monitoring::DaemonReport;
use ashlar_types::{BootId, SectorSize, SessionId, tagged};

#[test]
fn what_is_wrong_is_refused_by_field() {
    let request = |kind| ControlRequest::try_from(proto::ControlRequest { level: 0, request: Some(kind) });
    let missing = ControlRequest::try_from(proto::ControlRequest { level: 0, request: None });
    assert_eq!(missing, Err(ProtoError::Missing("ControlRequest.request")));
    let create = proto::PoolCreate { name: "p".into(), replicas: 300, ..Default::default() };
    assert_eq!(request(Kind::PoolCreate(create)), Err(ProtoError::Range { field: "PoolCreate.replicas", found: 300 }));
    let show = request(Kind::VolumeShow(proto::VolumeShow { name: "a b".into() }));
    assert!(matches!(show, Err(ProtoError::Name { field: "VolumeShow.name", .. })));
    let attach = proto::Attach { name: "v".into(), mode: 99, ..Default::default() };
    assert_eq!(request(Kind::Attach(attach)), Err(ProtoError::Missing("Attach.mode")));
    let attach = request(Kind::Attach(proto::Attach { name: "v@".into(), ..Default::default() }));
    assert!(matches!(attach, Err(ProtoError::Name { field: "Attach.name", .. })));
    let state = SnapshotInfo::try_from(proto::SnapshotInfo { state: 9, ..snapshot(SnapshotState::Creating).into() });
    assert_eq!(state, Err(ProtoError::Missing("SnapshotInfo.state")));
    let of =
        SnapshotGroupInfo::try_from(proto::SnapshotGroupInfo { state: 9, ..group(SnapshotState::Creating).into() });
    assert_eq!(of, Err(ProtoError::Missing("SnapshotGroupInfo.state")));
    let create = proto::SnapshotGroupCreate { name: "g".into(), volumes: vec!["v@s".into()], taken_at: 0 };
    let create = request(Kind::SnapshotGroupCreate(create));
    assert!(matches!(create, Err(ProtoError::Name { field: "SnapshotGroupCreate.volumes", .. })));
    let restore = request(Kind::BinRestore(proto::BinRestore { volume: 1, name: Some("v@s".into()) }));
    assert!(matches!(restore, Err(ProtoError::Name { field: "BinRestore.name", .. })));
    let mode = request(Kind::VolumeSetMode(proto::VolumeSetMode { names: vec!["v".into()], mode: 9 }));
    assert_eq!(mode, Err(ProtoError::Range { field: "VolumeSetMode.mode", found: 9 }));
    let clone = proto::VolumeClone { source: "v@s".into(), names: vec!["a".into(), "b c".into()], pool: None };
    let clone = request(Kind::VolumeClone(clone));
    assert!(matches!(clone, Err(ProtoError::Name { field: "VolumeClone.names", .. })));
    let clone = request(Kind::VolumeClone(proto::VolumeClone { source: "v@".into(), ..Default::default() }));
    assert!(matches!(clone, Err(ProtoError::Name { field: "VolumeClone.source", .. })));
    let mut info = proto::VolumeInfo::from(volume(VolumeState::Available));
    info.origin = Some(proto::OriginInfo { volume_name: "v".into(), ..Default::default() });
    assert_eq!(VolumeInfo::try_from(info), Err(ProtoError::Missing("OriginInfo.base")));
    let change = proto::PgChange { pg: None, epoch: 1, from: 1, change: None };
    assert_eq!(request(Kind::PgChange(change)), Err(ProtoError::Missing("PgChange.pg")));
    let start = proto::ScrubStart { target: Some(proto::ScrubTarget { target: None }), deep: false };
    assert_eq!(request(Kind::ScrubStart(start)), Err(ProtoError::Missing("ScrubTarget.target")));
    let done = proto::ScrubDone { pg: Some(proto::PgId::default()), ..Default::default() };
    assert_eq!(request(Kind::ScrubDone(done)), Err(ProtoError::Missing("ScrubDone.report")));
    let mut change = proto::RecordsChange::from(records_change());
    change.delete = vec!["a b".into()];
    let change = request(Kind::RecordsChange(Box::new(change)));
    assert!(matches!(change, Err(ProtoError::RecordKey { field: "RecordsChange.delete", .. })));
    let mut change = proto::RecordsChange::from(records_change());
    change.conditions[0].condition = None;
    let change = request(Kind::RecordsChange(Box::new(change)));
    assert_eq!(change, Err(ProtoError::Missing("RecordCondition.condition")));
}

#[test]
fn requests_keep_their_messages() {
    let sent = |request| super::encode_request(request).request.expect("a message");
    let create = |wipe_freed| ControlRequest::VolumeCreate {
        name: name("v"),
        size: 512,
        pool: None,
        provision: Provision::Thin,
        wipe_freed,
    };
    assert!(matches!(sent(create(false)), Kind::VolumeCreate(_)));
    assert!(matches!(sent(create(true)), Kind::VolumeCreateWiping(_)));
    assert!(matches!(sent(ControlRequest::pool_create(name("p"), 3, None, None)), Kind::PoolCreate(_)));
    let attach = ControlRequest::Attach {
        name: disk("v"),
        gateway: "g".into(),
        mode: AttachMode::Shared,
        read_only: false,
        policy: Box::default(),
    };
    assert!(matches!(sent(attach), Kind::Attach(_)));
}

#[test]
fn the_release_gets_protobuf_answers_also_to_its_tagged_requests() {
    let message = super::encode_request(ControlRequest::Summary);
    assert_eq!(AnswerForm::of(&message), AnswerForm::Tagged);
    let of_release = proto::ControlRequest { level: 7, ..message };
    assert_eq!(AnswerForm::of(&of_release), AnswerForm::Protobuf { tells_sector_size: false });
}

/// The release takes `opened_large_sectors` for a wrong reply to any other request.
#[test]
fn only_the_reply_to_an_open_tells_the_sector_size() {
    let reply = |request| {
        let opened = ControlReply::Opened(AttachGrant { sector_size: SectorSize::Bytes4096, ..grant() });
        let answer = AnswerForm::of(&super::encode_request(request)).encode(Ok(opened)).answer;
        let Some(Answer::Reply(reply)) = answer else { panic!("{answer:?}") };
        reply.reply
    };
    let open = ControlRequest::OpenAttachment { name: disk("v"), gateway: "g".into(), boot: BootId(1) };
    assert!(matches!(reply(open), Some(Reply::OpenedLargeSectors(_))));
    let refresh = ControlRequest::SessionGrant { name: disk("v"), session: SessionId(1) };
    assert!(matches!(reply(refresh), Some(Reply::Opened(_))));
}

#[test]
fn the_grants_of_clones_and_slices_are_read() {
    let read = |sent| ControlReply::try_from(proto::ControlReply { reply: Some(Reply::OpenedClone(sent)) });
    let clone = AttachGrant { base: Some(BASE), ..grant() };
    let sent = proto::AttachGrant::from(clone.clone());
    let in_slice = proto::AttachGrant { name: String::new(), name_in_slice: sent.name.clone(), ..sent.clone() };
    assert_eq!(read(in_slice), Ok(ControlReply::Opened(clone)));
    assert_eq!(read(proto::AttachGrant { base: None, ..sent }), Err(ProtoError::Missing("AttachGrant.base")));
}

#[test]
fn a_clean_stop_is_a_bit_of_the_boot_id() {
    let request = |report| ControlRequest::DaemonReport(Box::new(report));
    let flagged = DaemonReport { boot: BootId((1 << 63) + 1), ..daemon_report() };
    let message = super::encode_request(request(daemon_report()));
    let sent = tagged::encode(&request(DaemonReport { follows_clean_stop: false, ..flagged.clone() }));
    assert!(!sent.windows(5).any(|window| window == b"clean"), "the release refuses that field");
    assert_eq!(message.request, Some(Kind::Tagged(sent)));
    assert_eq!(ControlRequest::try_from(proto::ControlRequest { level: 7, ..message }), Ok(request(flagged)));
}
