//! Y1, Y2: policies of attachments and QoS of volumes.

use super::*;
use ashlar_types::StableId;
use ashlar_types::control::AttachmentInfo;
use ashlar_types::export::{ExportPolicy, Principal, Terms};
use ashlar_types::iscsi::{TARGETS, target_name};
use ashlar_types::qos::{Limits, Qos, Rate, Share, Shares};
use ashlar_types::records::RecordKey;

fn only(user: u32) -> ExportPolicy {
    ExportPolicy { allow: vec![Principal::User(user)], ..ExportPolicy::default() }
}

fn local(users: &[u32]) -> ExportPolicy {
    ExportPolicy { allow: users.iter().copied().map(Principal::Local).collect(), ..ExportPolicy::default() }
}

fn iops(per_second: u64) -> Limits {
    Limits { total_iops: Rate { per_second, ..Rate::default() }, ..Limits::default() }
}

fn attachment(outcome: Outcome) -> Result<AttachmentInfo, ControlError> {
    match outcome? {
        ControlReply::Attachment(info) => Ok(info),
        other => panic!("{other:?}"),
    }
}

impl Cluster {
    fn attach_with(
        &mut self,
        gateway: &str,
        mode: AttachMode,
        policy: ExportPolicy,
    ) -> Result<AttachmentInfo, ControlError> {
        let (name, gateway, policy) = (disk("v"), gateway.into(), Box::new(policy));
        attachment(self.ask(ControlRequest::Attach { name, gateway, mode, read_only: false, policy }))
    }

    fn set_policy(&mut self, id: AttachmentId, policy: ExportPolicy) -> Result<AttachmentInfo, ControlError> {
        let policy = Box::new(policy);
        attachment(self.ask(ControlRequest::AttachmentSetPolicy { name: disk("v"), attachment: id, policy }))
    }

    fn set_qos(&mut self, names: &[&str], qos: Qos) -> Outcome {
        let names = names.iter().copied().map(name).collect();
        self.ask(ControlRequest::VolumeSetQos { names, qos: Box::new(qos) })
    }

    fn terms_at(&self, gateway: &str) -> Terms {
        let terms = *self.state.attachment_list(Some(gateway)).remove(0).terms;
        assert_eq!(terms.revision, self.state.view_since(Revision(0)).terms_revision);
        terms
    }
}

#[test]
fn a_policy_is_in_the_first_grant_and_ends_with_its_attachment() {
    let mut cluster = Cluster::with_volume(1, 1);
    let first = cluster.attach_with("a", AttachMode::Exclusive, only(7)).expect("free");
    assert_eq!(cluster.open("a", 1).expect("granted").terms.policy, only(7));
    cluster.detach(None).expect("attached");
    cluster.attach("a", AttachMode::Exclusive).expect("free");
    assert!(matches!(cluster.set_policy(first.id, only(8)), Err(ControlError::NotFound { .. })));
    assert_eq!(cluster.terms_at("a").policy, local(&[0]));
}

#[test]
fn a_policy_that_changes_or_moves_shows_in_the_view_and_fences_nobody() {
    let mut cluster = Cluster::with_volume(1, 1);
    let id = cluster.attach_with("a", AttachMode::Exclusive, only(7)).expect("free").id;
    let before = cluster.open("a", 1).expect("granted");
    cluster.set_policy(id, only(8)).expect("there");
    let after = cluster.open("a", 1).expect("granted");
    assert_eq!((after.session, &after.terms.policy), (before.session, &only(8)));
    assert!(after.terms.revision > before.terms.revision);
    assert_eq!(cluster.set_policy(id, only(8)).expect("there").terms, after.terms, "the same again is no news");
    cluster.move_to("a", "b").expect("moved");
    assert_eq!(cluster.terms_at("b").policy, only(8));
    assert!(cluster.terms_at("b").revision > after.terms.revision);
}

#[test]
fn attaching_again_never_changes_an_access_list_and_taking_over_replaces_it() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.attach_with("a", AttachMode::Shared, only(7)).expect("free");
    cluster.attach_with("a", AttachMode::Shared, only(7)).expect("the same");
    cluster.attach_with("a", AttachMode::Shared, only(8)).expect_err("another list");
    cluster.attach("a", AttachMode::Shared).expect_err("no list");
    assert_eq!(cluster.attach_with("a", AttachMode::Force, only(8)).expect("taken").terms.policy, only(8));
    cluster.attach("a", AttachMode::Force).expect("taken");
    assert_eq!(cluster.terms_at("a").policy, local(&[0]));
    cluster
        .attach_with("b", AttachMode::Force, ExportPolicy { allow: vec![Principal::User(1); 65], ..only(1) })
        .expect_err("too long");
    assert_eq!(cluster.show("v").expect("there").attachments[0].gateway, "a", "S3");
}

#[test]
fn the_default_list_has_each_user_who_attached_and_an_open_attachment_stays_open() {
    let mut cluster = Cluster::with_volume(1, 1);
    let revision = cluster.state.terms_revision();
    let id = cluster.attach_with("a", AttachMode::Shared, local(&[7])).expect("free").id;
    assert_eq!(cluster.state.terms_revision(), revision, "other gateways need not hear of it");
    cluster.attach("a", AttachMode::Shared).expect("root is admitted already");
    cluster.attach_with("a", AttachMode::Shared, local(&[8])).expect("another user");
    assert_eq!(cluster.terms_at("a").policy, local(&[7, 8]));
    cluster.set_policy(id, ExportPolicy::default()).expect("opened");
    cluster.attach_with("a", AttachMode::Shared, local(&[9])).expect("its clients stay");
    assert_eq!(cluster.terms_at("a").policy, ExportPolicy::default());
}

#[test]
fn a_takeover_begins_a_tenure_and_a_new_process_of_the_gateway_does_not() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.attach("a", AttachMode::Exclusive).expect("free");
    cluster.open("a", 1).expect("granted");
    cluster.open("a", 2).expect_err("the first process is being fenced");
    assert_eq!(cluster.terms_at("a").tenure, 1);
    cluster.attach("a", AttachMode::Force).expect("taken");
    assert_eq!(cluster.terms_at("a").tenure, 2);
}

#[test]
fn an_iscsi_target_gets_limits_but_no_access_list() {
    let mut cluster = Cluster::with_volume(1, 1);
    let id = attachment(cluster.attach("a", AttachMode::Exclusive)).expect("free").id;
    let key = RecordKey::new(&format!("{TARGETS}{}", target_name(ClusterId(7), StableId(1)))).expect("a key");
    let change = RecordsChange { put: vec![(key, vec![])], ..RecordsChange::default() };
    cluster.ask(ControlRequest::RecordsChange(Box::new(change))).expect("put");
    assert!(cluster.set_policy(id, only(7)).expect_err("refused").to_string().contains("iSCSI"));
    cluster.set_policy(id, ExportPolicy { limits: iops(5), ..ExportPolicy::default() }).expect("taken");
}

#[test]
fn gateways_that_share_a_volume_hear_how_many_they_are() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.attach("a", AttachMode::Shared).expect("free");
    let mut known = cluster.terms_at("a");
    let mut expect_news = |cluster: &Cluster, others| {
        let terms = cluster.terms_at("a");
        assert!(terms.revision > known.revision, "Y2");
        assert_eq!((terms.volume_limits, terms.other_attachments), (iops(100), others));
        known = terms;
    };
    cluster.set_qos(&["v"], Qos { limits: iops(100), ..Qos::default() }).expect("there");
    expect_news(&cluster, 0);
    cluster.attach("b", AttachMode::Shared).expect("shared");
    expect_news(&cluster, 1);
    cluster.detach(Some("b")).expect("attached");
    expect_news(&cluster, 0);
}

#[test]
fn qos_is_set_of_all_volumes_or_none_and_goes_with_its_volume() {
    let mut cluster = Cluster::with_volume(1, 1);
    let qos = Qos { limits: iops(100), share: Share { weight: 3, reserved_iops: 0 } };
    cluster.set_qos(&["v", "none"], qos).expect_err("one is missing");
    cluster.set_qos(&["v"], Qos { share: Share { weight: 0, reserved_iops: 0 }, ..qos }).expect_err("no weight");
    assert_eq!(*cluster.show("v").expect("there").qos, Qos::default());
    cluster.set_qos(&["v"], qos).expect("there");
    assert_eq!(*cluster.show("v").expect("there").qos, qos);
    let view = cluster.state.view_since(Revision(0));
    assert_eq!(view.shares, Some(Shares::from([(VolumeId(1), (PoolId(1), qos.share))])));
    assert_eq!(cluster.state.view_since(view.revision).shares, None);
    cluster.ask(ControlRequest::VolumeDelete { name: name("v"), with_snapshots: false }).expect("deleted");
    for Barrier { id, pgs, .. } in cluster.state.view_since(Revision(0)).barriers {
        cluster.ask(ControlRequest::BarrierPassed { barrier: id, pgs }).expect("passed");
    }
    assert_eq!(cluster.state.view_since(view.revision).shares, Some(Shares::new()));
}
