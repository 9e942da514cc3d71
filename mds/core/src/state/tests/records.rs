//! Changes of records and what they carry. Readers and conditions against a model: state/access/records/tests.rs.

use super::*;
use ashlar_types::records::{Condition, RecordKey, RecordsChange, RecordsDelta};

pub(super) fn key(text: &str) -> RecordKey {
    RecordKey::new(text).expect("a good key")
}

pub(super) fn put(text: &str, value: &str) -> RecordsChange {
    RecordsChange { put: vec![(key(text), value.into())], ..RecordsChange::default() }
}

fn create(volume: &str) -> Option<ControlRequest> {
    Some(ControlRequest::VolumeCreate {
        name: name(volume),
        size: 512,
        pool: None,
        provision: Provision::Thin,
        wipe_freed: false,
    })
}

impl Cluster {
    pub(super) fn records(&mut self, change: RecordsChange) -> Result<Revision, ControlError> {
        match self.ask(ControlRequest::RecordsChange(Box::new(change)))? {
            ControlReply::RecordsChanged { revision, .. } => Ok(revision),
            other => panic!("{other:?}"),
        }
    }

    fn since(&self, revision: Revision) -> RecordsDelta {
        match self.state.query(&ControlRequest::RecordsSince { revision, whole_at: Revision(0) }) {
            Some(Ok(ControlReply::Records(delta))) => delta,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn records_and_a_command_change_together_or_not_at_all() {
    let mut cluster = Cluster::with_pool(1, 1);
    let both = || RecordsChange { command: create("v"), ..put("volumes/1", "v") };
    let reply = cluster.ask(ControlRequest::RecordsChange(Box::new(both()))).expect("made");
    let ControlReply::RecordsChanged { revision, reply: Some(reply) } = reply else { panic!("{reply:?}") };
    assert!(matches!(&*reply, ControlReply::Volume(volume) if volume.name == name("v")));
    let delta = cluster.since(Revision(0));
    assert_eq!((delta.records[0].revision, &delta.records[0].value[..]), (revision, &b"v"[..]));

    let refused = cluster.records(RecordsChange { put: vec![(key("volumes/2"), vec![])], ..both() });
    assert!(matches!(refused, Err(ControlError::Exists { .. })), "{refused:?}");
    let condition = Condition::At { key: key("volumes/1"), revision: Revision(0) };
    let change = RecordsChange { conditions: vec![condition.clone()], command: create("w"), ..put("volumes/3", "w") };
    assert_eq!(cluster.records(change), Err(ControlError::Conflict(condition)));
    assert!(cluster.show("w").is_err());
    assert_eq!(cluster.since(revision).records, []);
}

#[test]
fn a_volume_moves_with_the_record_that_says_where_it_is() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.attach("a", AttachMode::Exclusive).expect("free");
    let told = cluster.records(put("targets/v", "a")).expect("no condition");
    let command = ControlRequest::MoveAttachment { name: disk("v"), from: "a".into(), to: "b".into() };
    let conditions = vec![Condition::At { key: key("targets/v"), revision: told }];
    let change = RecordsChange { conditions, command: Some(command), ..put("targets/v", "b") };
    cluster.records(change.clone()).expect("nobody else");
    assert_eq!(cluster.state.attachment_list(Some("b")).len(), 1);
    cluster.move_to("b", "a").expect("free there");
    assert!(matches!(cluster.records(change), Err(ControlError::Conflict(_))));
    assert_eq!(cluster.state.attachment_list(Some("b")), []);
}

#[test]
fn a_conflict_names_what_has_changed() {
    let mut cluster = Cluster::new();
    let first = cluster.records(put("quotas/p", "1")).expect("nobody else");
    let with = |condition, change| RecordsChange { conditions: vec![condition], ..change };
    let at = |revision| Condition::At { key: key("quotas/p"), revision };
    let second = cluster.records(with(at(first), put("quotas/p", "2"))).expect("the newest is known");
    let text = refusal(cluster.ask(ControlRequest::RecordsChange(Box::new(with(at(first), put("x", ""))))));
    assert!(text.contains("quotas/p is no longer at"), "{text}");

    let unchanged = |prefix: &str| Condition::Unchanged { prefix: prefix.into(), since: second };
    cluster.records(put("volumes/1", "")).expect("no condition");
    cluster.records(with(unchanged("quotas/"), put("quotas/q", ""))).expect("another prefix has changed");
    let late = cluster.records(with(unchanged("volumes/"), put("volumes/2", "")));
    assert_eq!(late, Err(ControlError::Conflict(unchanged("volumes/"))));
}

#[test]
fn deletions_are_told_and_what_is_not_there_may_be_deleted() {
    let mut cluster = Cluster::new();
    let made = cluster.records(put("a", "")).expect("put");
    let delete = |of: &str| RecordsChange { delete: vec![key(of)], ..RecordsChange::default() };
    cluster.records(delete("b")).expect("is not there");
    assert_eq!(cluster.since(made).gone, []);
    cluster.records(delete("a")).expect("is there");
    assert_eq!(cluster.since(made).gone, [key("a")]);
    let whole = cluster.since(Revision(0));
    assert!(whole.whole && whole.records.is_empty() && whole.gone.is_empty());
}

#[test]
fn watchers_of_the_view_are_not_woken_by_records() {
    let mut cluster = Cluster::with_pool(1, 1);
    let before = cluster.state.view_revision();
    cluster.records(put("a", "")).expect("put");
    assert_eq!(cluster.state.view_revision(), before);
}

#[test]
fn the_log_does_not_believe_that_limits_were_checked() {
    let mut cluster = Cluster::new();
    let nested = ControlRequest::RecordsChange(Box::default());
    let change = RecordsChange { command: Some(nested), ..put("a", "") };
    assert!(matches!(cluster.records(change), Err(ControlError::Invalid(_))));
    assert_eq!(cluster.since(Revision(0)).records, []);
}

#[test]
fn records_are_found_by_the_beginning_of_their_keys() {
    let mut cluster = Cluster::new();
    let large = "x".repeat(200 << 10);
    for at in 0..8 {
        cluster.records(put(&format!("b/{at}"), &large)).expect("put");
    }
    cluster.records(put("a/9", "")).expect("put");
    cluster.records(put("c/0", "")).expect("put");
    let (mut found, mut after, mut pages) = (Vec::new(), None, 0);
    loop {
        let question = ControlRequest::RecordsOf { prefix: "b/".into(), after: after.take() };
        let Some(Ok(ControlReply::Records(page))) = cluster.state.query(&question) else { panic!("a read") };
        found.extend(page.records.iter().map(|record| record.key.as_str().to_owned()));
        pages += 1;
        if !page.more {
            break;
        }
        after = page.records.last().map(|record| record.key.clone());
    }
    assert_eq!(found, (0..8).map(|at| format!("b/{at}")).collect::<Vec<_>>());
    assert_eq!(pages, 2, "an answer is bounded");
}
