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
                entry.verify(all.last().filter(|last| last.number + 1 == entry.number)).expect("a chain");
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
fn a_full_trail_below_level_8_drops_its_oldest_entries() {
    let mut cluster = Cluster::new();
    cluster.state = ClusterState::at_level(ClusterId(1), Level::SEVEN);
    cluster.state.note(7, "bob".into(), "first".into());
    (0..1500).for_each(|_| cluster.state.note(7, "ann".into(), "x".repeat(16 << 10)));
    let trail = cluster.trail();
    assert_eq!((trail.len(), trail.last().map(|entry| entry.number)), (1273, Some(1501)));
    assert_eq!(trail[0].number, 229);
}

/// Returns the trail after 48 MiB of noise, having checked that it is bounded and that its end has no gap.
fn flooded(mut cluster: Cluster, mut noise: impl FnMut(&mut Cluster, usize, String)) -> Vec<AuditEntry> {
    let what = format!(r#"{{"action":"VolumeCreate","args":"{}"}}"#, "x".repeat(16 << 10));
    (0..3000).for_each(|number| noise(&mut cluster, number, what.clone()));
    let trail = cluster.trail();
    let bytes: usize = trail.iter().map(|entry| entry.by.len() + entry.what.len()).sum();
    assert!((18 << 20..20 << 20).contains(&bytes), "{bytes}");
    assert_eq!(trail[trail.len() - 250].number + 249, trail[trail.len() - 1].number);
    trail
}

fn with_entries(by: &[&str], action: &str) -> Cluster {
    let mut cluster = Cluster::new();
    let what = format!(r#"{{"action":"{action}","args":"{}"}}"#, "x".repeat(2000));
    by.iter().cycle().take(1000).for_each(|by| cluster.state.note(7, (*by).into(), what.clone()));
    cluster
}

#[test]
fn one_users_noise_evicts_nothing_of_others_under_whatever_names() {
    let cluster = with_entries(&["admin:h1", "api:h1", "api:h1 for ann (01)", "api:h2 for ann (01)"], "VolumeCreate");
    let trail = flooded(cluster, |cluster, number, what| {
        cluster.state.note(7, format!("api:h1 for eve for {number} (01) (02)"), what)
    });
    assert_eq!(trail[999].number, 1000);
}

#[test]
fn a_host_that_invents_users_evicts_nothing_of_other_hosts() {
    let cluster = with_entries(&["admin:h1", "api:h1 for ann (01)"], "VolumeCreate");
    let trail =
        flooded(cluster, |cluster, number, what| cluster.state.note(7, format!("api:h2 for u ({number})"), what));
    assert_eq!(trail[999].number, 1000);
}

#[test]
fn a_user_cannot_hide_changes_behind_others_or_behind_refusals() {
    let others = |cluster: &mut Cluster, _, what| cluster.state.note(7, "eve".into(), what);
    assert_eq!(flooded(with_entries(&["eve"], "VolumeDelete"), others)[999].number, 1000);
    let refusals = |cluster: &mut Cluster, _, what| {
        let command = Command::Request(ControlRequest::VolumeExtend { name: name("none"), size: 512 });
        cluster.state.audited(7, "eve".into(), what, command).expect_err("no such volume");
    };
    assert_eq!(flooded(with_entries(&["eve"], "VolumeCreate"), refusals)[999].number, 1000);
}

#[test]
fn equally_busy_users_lose_their_oldest_entries_alike() {
    let trail =
        flooded(Cluster::new(), |cluster, number, what| cluster.state.note(7, format!("u{}", number % 3), what));
    assert!(trail[0].number + trail.len() as u64 > 2995, "{} of {}", trail[0].number, trail.len());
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
