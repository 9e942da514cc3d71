//! The keys of encrypted volumes.

use crate::fixture::{Cluster, NOW, name};
use ashlar_health::findings::ExpiringCredential;
use ashlar_health::{Code, Severity};
use ashlar_types::MdsId;
use ashlar_types::encryption::{KeyStore, KeyTrouble, MasterKey, MasterKeyState};

fn with_master_key(age: u64, is_backed_up: bool) -> Cluster {
    let (store, name, state) = (KeyStore::File, "key".to_owned(), MasterKeyState::Live);
    let master = MasterKey { version: 1, store, name, probe: Vec::new(), created_at: NOW - age, is_backed_up, state };
    let mut cluster = Cluster::of_three();
    cluster.0.keys.versions.push((master, 3));
    cluster
}

#[test]
fn a_key_file_needs_a_checked_backup_within_an_hour() {
    assert_eq!(with_master_key(3599, false).codes(), []);
    assert_eq!(with_master_key(3600, true).codes(), []);
    assert!(with_master_key(3600, false).only(Code::KeyNotBackedUp).what_to_do.contains("ashlar key check"));
}

#[test]
fn a_failing_store_is_an_error_on_the_leader_and_a_warning_elsewhere() {
    for (is_leader, severity) in [(true, Severity::Error), (false, Severity::Warning)] {
        let mut cluster = with_master_key(0, true);
        cluster.0.keys.troubles.push(KeyTrouble { node: MdsId(2), is_leader, version: 1, cause: "sealed".into() });
        let problem = cluster.only(Code::KeyStoreFailing);
        assert_eq!((problem.severity, problem.what.as_str()), (severity, "mds.2: sealed"));
    }
}

#[test]
fn a_lost_key_names_its_volume() {
    let mut cluster = with_master_key(0, true);
    cluster.0.keys.lost.push(name("db"));
    assert!(cluster.only(Code::KeyLost).what.ends_with("db"));
}

#[test]
fn a_master_key_that_the_leader_cannot_use_warns_against_a_restart_and_names_the_rescue() {
    let mut cluster = with_master_key(0, true);
    cluster.0.keys.troubles.push(KeyTrouble { node: MdsId(1), is_leader: true, version: 1, cause: "missing".into() });
    let advice = cluster.only(Code::KeyStoreFailing).what_to_do.clone();
    assert!(advice.starts_with("do not restart") && advice.contains("`ashlar key rotate`"), "{advice}");
}

#[test]
fn an_expiring_credential_is_named_while_its_node_runs() {
    let of_node = |node| {
        let mut cluster = with_master_key(0, true);
        cluster.add_node(1, "a", true);
        let (node, what) = (MdsId(node), "the token".to_owned());
        cluster.0.findings.key_credentials.push(ExpiringCredential { node, what, expires_at: NOW + 7200 });
        cluster.problems().into_iter().find(|problem| problem.code == Code::KeyCredentialExpiring)
    };
    let problem = of_node(1).expect("reported");
    assert!(problem.severity == Severity::Warning && problem.what.contains("the token expires in"), "{problem:?}");
    assert!(of_node(9).is_none());
}

#[test]
fn a_clock_that_was_ahead_does_not_postpone_the_warning_of_a_missing_backup() {
    let mut cluster = with_master_key(0, false);
    cluster.0.keys.versions[0].0.created_at = NOW + 7200;
    assert_eq!(cluster.codes(), [Code::KeyNotBackedUp]);
}
