use super::*;
use ashlar_types::audit::AuditEntry;
use serde_json::{Value, json};

fn entry(action: &str, args: Value) -> AuditEntry {
    AuditEntry::after(None, 7, "admin:h1".into(), json!({ "action": action, "args": args }).to_string(), false)
}

#[test]
fn every_logged_request_has_a_sentence() {
    let without_template = "BarrierPassed CopyOffer Encrypt JobProgress KeysStore MasterKeyAdd MergeDone \
                            MirrorContact Passed ScrubDone ScrubProgress";
    let rows = include_str!("../../../../lib/types/src/control/request.rs").lines();
    let logged = rows.filter(|row| row.contains("=> logged(")).filter_map(|row| row.split_once("::"));
    let actions: Vec<_> = logged.filter_map(|(_, rest)| rest.split([' ', '(']).next()).collect();
    assert!(actions.len() > 70, "the table of requests was not found");
    for action in actions {
        let is_covered = audit::TEMPLATES.contains_key(action) || without_template.split(' ').any(|it| it == action);
        assert!(is_covered, "add {action} to actions.txt");
    }
}

#[test]
fn entries_read_as_sentences() {
    for (action, args, expected) in [
        ("VolumeCreate", json!({"name": "db", "size": 1 << 30, "pool": null}), "Created volume db of 1GiB."),
        ("OsdSet", json!({"osd": 3, "change": {"Out": false}}), "Marked osd.3 in."),
        ("ScrubStart", json!({"target": "All", "deep": true}), "Started a deep scrub of all pools."),
        ("HealthUnmute", json!({"code": "{a}[\n"}), "Unmuted health check {a}[\\n."),
        ("PoolPaint", json!({"new_colour": "red"}), "Requested \"pool paint\" with new colour red."),
        ("RecordsChange", json!({"records_put": ["instance/1", "schedule/volumes/daily"]}), "Saved schedule daily."),
        ("RecordsChange", json!({"records_deleted": ["new-kind/x"]}), "Deleted the new kind record x."),
    ] {
        assert_eq!(audit_sentence(&entry(action, args), &Names::default()), expected);
    }
}

#[test]
fn a_subject_is_a_whole_name_anywhere_in_a_list() {
    let entry = entry("VolumeSetQos", json!({"names": ["a", "b", "c", "d", "db-2", "osd.12"]}));
    for (subject, expected) in [("db-2", true), ("db", false), ("osd.1", false), ("names", false)] {
        let filter = Filter { subject: Some(subject.into()), ..Filter::default() };
        assert_eq!(filter.selects_entry(&entry, &Names::default()), expected, "{subject}");
    }
}
