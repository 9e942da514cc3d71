//! The audit trail.

use super::*;
use ashlar_types::audit::AuditEntry;

impl Cluster {
    fn ask_as(&mut self, by: &str, request: ControlRequest) -> Outcome {
        self.command(Command::Request(request).audited(7, by))
    }

    pub(super) fn trail(&self) -> Vec<AuditEntry> {
        let mut all: Vec<AuditEntry> = Vec::new();
        loop {
            let Ok(ControlReply::Audit(page)) = self.state.audit_list(all.last().map_or(0, |last| last.number)) else {
                panic!("a page")
            };
            if page.entries.is_empty() {
                return all;
            }
            for entry in page.entries {
                entry.verify(all.last()).expect("a chain");
                all.push(entry);
            }
        }
    }
}

#[test]
fn changes_and_refusals_are_recorded_with_who_asked() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.ask_as("ann", ControlRequest::VolumeExtend { name: name("v"), size: 2 << 30 }).expect("larger");
    cluster.ask_as("bob", ControlRequest::VolumeExtend { name: name("v"), size: 512 }).expect_err("smaller");
    let trail = cluster.trail();
    assert!(trail.iter().map(|entry| (entry.by.as_str(), entry.refused)).eq([("ann", false), ("bob", true)]));
    assert_eq!(trail[1].what, r#"{"action":"VolumeExtend","args":{"name":"v","size":512}}"#);
}

#[test]
fn values_of_records_stay_out_of_the_trail() {
    let mut cluster = Cluster::new();
    cluster.ask_as("api", ControlRequest::RecordsChange(Box::new(records::put("users/1", "secret")))).expect("put");
    assert_eq!(
        cluster.trail()[0].what,
        r#"{"action":"RecordsChange","args":{"records_deleted":[],"records_put":["users/1"]}}"#
    );
}

#[test]
fn a_full_trail_drops_its_oldest_entries_and_stays_a_chain() {
    let mut cluster = Cluster::new();
    (0..1500).for_each(|_| cluster.state.note(7, "ann".into(), "x".repeat(16 << 10)));
    let trail = cluster.trail();
    assert_eq!((trail.len(), trail.last().map(|entry| entry.number)), (1273, Some(1500)));
}

#[test]
fn a_long_entry_stays_valid_json_and_continues_a_chain_of_free_text() {
    let mut cluster = Cluster::new();
    cluster.state.note(7, "ann".into(), r#"VolumeExtend { name: "v", size: 512 }"#.into());
    let names = (0..1000).map(|number| name(&format!("clone-{number}"))).collect();
    cluster
        .ask_as("ann", ControlRequest::VolumeClone { source: disk("v@s"), names, pool: None })
        .expect_err("no source");
    let what = &cluster.trail()[1].what;
    let change: AuditChange = serde_json::from_str(what).expect("JSON");
    assert!(what.len() <= 2048 && change.truncated, "{what}");
    assert!(change.args["names"][0] == "clone-0" && change.args["source"]["volume"] == "v", "{what}");
}
