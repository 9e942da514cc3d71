//! The audit trail of a running cluster, and its export.

use crate::support::Cluster;

#[test]
fn an_export_grows_across_restarts_and_shows_tampering() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let path = cluster.dir().join("trail.jsonl").display().to_string();
    cluster.ok(&["volume", "create", "ledger", "--size", "8MiB"]);
    let first = cluster.json(&["audit", "export", &path]);
    cluster.kill_everything();
    cluster.up_again(&[]);
    cluster.fails(&["volume", "create", "ledger", "--size", "8MiB"]);
    let listed = cluster.json(&["audit", "list", "--match", "ledger"]);
    assert!(listed[0]["refused"] == false && listed[1]["refused"] == true, "{listed}");
    let second = cluster.json(&["audit", "export", &path]);
    let text = std::fs::read_to_string(&path).expect("exported");
    assert!(second["last"] == text.lines().count() && second["last"] != first["last"], "{second}");
    cluster.ok(&["audit", "verify", &path]);
    assert!(Cluster::up(&["--osds", "1"]).fails(&["audit", "verify", &path]).contains("does not continue"));

    let without: String = text.split_inclusive('\n').filter(|line| !line.contains("ledger")).collect();
    for (forged, said) in [
        (text.replace("ledger", "other"), "altered"),
        (without, "missing"),
        (format!("{text}[]\n"), "not a whole entry"),
    ] {
        std::fs::write(&path, forged).expect("ours");
        assert!(cluster.fails(&["audit", "verify", "--offline", &path]).contains(said), "{said}");
    }
}
