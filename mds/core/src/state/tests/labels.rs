//! Labels of volumes.

use super::*;
use ashlar_types::control::PropertyChange;

fn set(key: &str, value: &str) -> PropertyChange {
    PropertyChange::SetLabel { key: key.into(), value: value.into() }
}

fn update(changes: Vec<PropertyChange>) -> ControlRequest {
    ControlRequest::VolumeUpdate { name: name("v"), changes }
}

fn labels(cluster: &Cluster, volume: &str) -> Vec<String> {
    cluster
        .show(volume)
        .expect("exists")
        .properties
        .labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect()
}

#[test]
fn all_changes_apply_or_none() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.ask(update(vec![set("a", "1"), set("b", "")])).expect("valid");
    for bad in [set("", "x"), set("a=b", "x"), set(&"k".repeat(129), ""), set("k", "a\nb"), set("k", &"x".repeat(256))]
    {
        assert!(matches!(cluster.ask(update(vec![set("a", "2"), bad])), Err(ControlError::Invalid(_))));
    }
    let many = (0..63).map(|number| set(&number.to_string(), "")).collect();
    assert!(matches!(cluster.ask(update(many)), Err(ControlError::Limit(_))));
    assert_eq!(labels(&cluster, "v"), ["a=1", "b="]);
    for _ in 0..2 {
        cluster.ask(update(vec![set("a", "3"), PropertyChange::RemoveLabel { key: "b".into() }])).expect("idempotent");
    }
    assert_eq!(labels(&cluster, "v"), ["a=3"]);
}

#[test]
fn labels_survive_migration_and_the_bin_and_are_not_cloned() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.pool("q", 1).expect("created");
    cluster.ask(update(vec![set("a", "1")])).expect("valid");
    cluster
        .ask(ControlRequest::VolumeMigrate { name: name("v"), pool: name("q"), provision: None, rate: None })
        .expect("begun");
    cluster.pass_all_barriers();
    let volume = cluster.put_in_bin("v", Some(60)).expect("detached")[0].id;
    cluster.ask(ControlRequest::BinRestore { volume, name: None }).expect("restored");
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_all_barriers();
    assert_eq!(cluster.clone_one("v@s", "c").expect("cloned").pool_name, name("q"));
    assert_eq!(labels(&cluster, "v"), ["a=1"]);
    assert!(labels(&cluster, "c").is_empty());
}
