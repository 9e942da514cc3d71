//! The key file of a cluster whose metadata nodes each have their own.

use super::*;
use crate::encryption::wait_for_key_problem;

fn key_count(host: &Host) -> usize {
    ashlar_kms::KeyFile::at(host.path("credentials/master-keys")).read().expect("readable").len()
}

fn wait_for_keys(host: &Host, count: usize) {
    wait_until("other keys", PATIENCE, || (key_count(host) == count).then_some(()).ok_or_else(|| host.cli.logs()));
}

#[test]
fn master_keys_reach_every_metadata_host_and_are_destroyed_on_each() {
    let (mut h1, _) = Host::first();
    h1.cli.ok(&["key", "rotate"]);
    let (mut h2, mut h3) = (h1.invite("h2", "mds,admin"), h1.invite("h3", "mds"));
    for (id, host) in [("2", &mut h2), ("3", &mut h3)] {
        host.cli.ok(&["mds", "add", id, &free_address()]);
        host.start("mds");
    }
    h1.wait_for(3, "mds", "votes");
    [&h2, &h3].into_iter().for_each(|host| wait_for_keys(host, 1));

    // A leader that has lost its file gets the keys from the others.
    std::fs::remove_file(h1.path("credentials/master-keys")).expect("ours");
    wait_for_keys(&h1, 1);

    h3.daemons.kill("mds");
    h1.cli.ok(&["key", "rotate"]);
    assert_eq!([&h1, &h2, &h3].map(key_count), [2, 2, 1]);
    says(&h1.cli.run(&["key", "destroy", "1"]).stderr, "mds.3");
    assert_eq!(wait_for_key_problem(&h1.cli, Some("KEY_STORE_FAILING"))["severity"], "warning");
    assert_eq!(h2.cli.json(&["key", "status"])["versions"][0]["state"], "destroying");

    h1.daemons.kill("mds");
    h3.start("mds");
    h1.start("mds");
    assert_eq!(h2.cli.json(&["key", "status"])["versions"][1]["state"], "live");
    wait_for_key_problem(&h2.cli, None);
    h2.cli.wait_for("not destroyed", PATIENCE, &["key", "status"], |status| {
        status["versions"][0]["state"] == "destroyed"
    });
    let files =
        [&h1, &h2, &h3].map(|host| std::fs::read_to_string(host.path("credentials/master-keys")).expect("there"));
    assert!(files[0] == files[1] && files[1] == files[2] && key_count(&h3) == 1);
}
