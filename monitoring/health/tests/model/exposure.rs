//! Attachments that are open to every host.

use crate::fixture::{Cluster, name};
use ashlar_health::Code;
use ashlar_health::exposure::{self, Protocol};
use ashlar_health::findings::OpenAttachments;
use ashlar_types::control::AttachmentInfo;
use ashlar_types::export::Principal;
use ashlar_types::iscsi::{IscsiInitiator, IscsiLogin, IscsiTarget, NBD_HOSTS};
use ashlar_types::{AttachmentId, Generation, VolumeId};

fn attachment(disk: &str) -> AttachmentInfo {
    AttachmentInfo {
        id: AttachmentId(1),
        volume: VolumeId(1),
        first_id: VolumeId(1),
        name: disk.parse().expect("a name"),
        gateway: "g1".into(),
        generation: Generation(1),
        shared: false,
        read_only: false,
        active: true,
        nbd_address: "10.0.0.1:10809".into(),
        nbd_socket: String::new(),
        terms: Box::default(),
    }
}

fn target(target: &str, entry: IscsiInitiator) -> IscsiTarget {
    let (volume, gateways) = (attachment("db").stable_id(), vec!["g1".into(), "g2".into()]);
    IscsiTarget { name: target.into(), volume, volume_name: name("db"), gateways, tenure: 0, initiators: vec![entry] }
}

fn protocol(attachment: AttachmentInfo, targets: &[IscsiTarget]) -> Option<Protocol> {
    exposure::find(&[attachment], targets).pop().map(|open| open.protocol)
}

#[test]
fn a_target_is_open_without_a_name_a_secret_or_the_operators_mark() {
    let any = IscsiInitiator::default;
    let login = Some(IscsiLogin { user: "u".into(), secret: "s".into() });
    for (target_name, entry, expected) in [
        ("iqn.t", any(), Some(Protocol::Iscsi)),
        ("nqn.t", any(), Some(Protocol::Nvme)),
        ("iqn.t", IscsiInitiator { open: true, ..any() }, None),
        ("iqn.t", IscsiInitiator { login, ..any() }, None),
        ("iqn.t", IscsiInitiator { name: Some("iqn.a".into()), ..any() }, None),
        ("iqn.t", IscsiInitiator { name: Some(NBD_HOSTS.into()), ..any() }, Some(Protocol::Nbd)),
    ] {
        assert_eq!(protocol(attachment("db"), &[target(target_name, entry.clone())]), expected, "{entry:?}");
    }
    let stored = r#"{"name":null,"login":null,"mutual":null}"#;
    assert_eq!(serde_json::to_string(&any()).expect("JSON"), stored, "level 7 has no marks");
}

#[test]
fn a_closed_target_covers_neither_snapshots_nor_other_gateways() {
    let closed = [target("iqn.t", IscsiInitiator { name: Some("iqn.a".into()), ..Default::default() })];
    for open in [attachment("db@monday"), AttachmentInfo { gateway: "g2".into(), ..attachment("db") }] {
        assert_eq!(protocol(open, &closed), Some(Protocol::Nbd));
    }
    let [mut listed, mut vhost, mut worker] = ["db"; 3].map(attachment);
    listed.terms.policy.allow.push(Principal::User(0));
    vhost.terms.policy.vhost_user = true;
    worker.nbd_address.clear();
    assert_eq!([listed, vhost, worker].map(|attachment| protocol(attachment, &[])), [None; 3]);
}

#[test]
fn the_first_open_attachments_are_named_with_their_commands_and_the_rest_are_counted() {
    let all: Vec<_> = (0..OpenAttachments::NAMED_MAX + 2).map(|nth| attachment(&format!("v{nth}"))).collect();
    let mut cluster = Cluster::of_three();
    cluster.0.findings.open_attachments = OpenAttachments::of(exposure::find(&all, &[]));
    assert_eq!(cluster.codes(), [Code::AttachmentOpen; OpenAttachments::NAMED_MAX + 1]);
    let problems = cluster.problems();
    assert_eq!(problems[0].command.as_deref(), Some("ashlar volume access v0 --gateway g1 --allow local"));
    assert!(problems[OpenAttachments::NAMED_MAX].what.contains("2 further attachments"));
}

#[test]
fn the_command_that_closes_a_target_keeps_its_limits() {
    let mut limited = attachment("db");
    let setting = ashlar_types::qos::Setting::new("total_iops_sec", "500").expect("a limit");
    limited.terms.policy.limits = ashlar_types::qos::Qos::default().with(&[setting]).expect("valid").limits;
    let open = exposure::find(&[limited], &[target("iqn.t", IscsiInitiator::default())]);
    assert!(open[0].closing_command().ends_with(" --limit total_iops_sec=500"), "{}", open[0].closing_command());
}
