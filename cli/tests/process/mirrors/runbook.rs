//! Runs the commands of docs/guide/disaster-recovery.md, with this test's own directories and ports.

use super::*;
use ashlar_test_kit::{binary, free_port, missing, run};
use std::process::Command;

const PAGE: &str = include_str!("../../../../docs/guide/disaster-recovery.md");

#[test]
fn the_runbook_survives_the_loss_of_a_site() {
    if missing("the runbook", &["qemu-io", "jq"]) {
        return;
    }
    let (east, west, directory) = (Cluster::nothing(), Cluster::nothing(), tempfile::tempdir().expect("a directory"));
    let blocks = PAGE.split("```sh\n").skip(1).map(|rest| rest.split_once("```").expect("a closed block").0);
    let mut script = format!("ashlar() {{ \"$ASHLAR\" \"$@\"; }}\n{}", blocks.collect::<String>());
    for (site, path, port) in [(&east, "./east", ":7380"), (&west, "./west", ":7381")] {
        site.keep_ports();
        script = script.replace(path, &site.dir().to_string_lossy()).replace(port, &format!(":{}", free_port()));
    }
    let mut shell = Command::new("bash");
    shell.args(["-euxo", "pipefail", "-c", &script]).current_dir(&directory).env("ASHLAR", binary());
    // A command that lacks --cluster must not reach the developer's own cluster.
    let ran = run(shell.env("ASHLAR_CLUSTER", directory.path()));
    assert!(ran.ok, "{}\n{}", ran.stdout, ran.stderr);
    assert!(ran.stdout.contains("not promoted") && ran.stderr.contains("a failover loses"), "{ran:?}");

    let with = |pattern: u8, offset: usize| {
        let mut bytes = vec![0; 64 * MIB];
        bytes[..8 * MIB].fill(1);
        bytes[offset..][..MIB].fill(pattern);
        bytes
    };
    assert!(std::fs::read(directory.path().join("lost.raw")).expect("exported") == with(2, MIB));
    for (site, role) in [(&east, "replica"), (&west, "primary")] {
        assert_eq!(status(site, "shop")["role"], role);
        assert!(site.contents("db") == with(3, 2 * MIB), "the {role} has other data");
    }
}
