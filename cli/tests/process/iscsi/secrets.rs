//! What happens to open sessions when a shared attachment is repeated with CHAP.

use super::{ME, attach};
use crate::gateways::attach_to_both;
use crate::iscsi_host::{Host, both_ways};
use ashlar_test_kit::{Cluster, wait_until};
use std::time::Duration;

#[test]
fn a_new_secret_ends_sessions_and_a_repeated_command_keeps_the_secret() {
    let cluster = Cluster::up(&["--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    attach_to_both(&cluster);
    cluster.ok(&["volume", "detach", "v"]);
    let (target, portals) = both_ways(&attach(&cluster, "v", &["--shared", "--open"]));
    let mut hosts = ["me", "other"].map(|name| Host::new(name, &target, &portals));
    for host in &mut hosts {
        assert_eq!(host.write(0, 1), 0);
    }
    let wait_for_sessions = |expected: [bool; 2]| {
        wait_until("the expected sessions", Duration::from_secs(60), || {
            let sessions = cluster.json(&["iscsi", "sessions"]).to_string();
            let listed = [ME, "example:other"].map(|name| sessions.contains(name));
            (listed == expected).then_some(()).ok_or(sessions)
        });
    };
    wait_for_sessions([true, true]);

    let options = ["--shared", "--initiator", ME, "--chap", "me", "--chap-mutual", "it"];
    let secrets = |more: &[&str]| {
        let attached = attach(&cluster, "v", &[&options, more].concat());
        ["chap_secret", "chap_mutual_secret"].map(|key| attached[key].as_str().expect("a secret").to_owned())
    };
    let first = secrets(&[]);
    wait_for_sessions([false, true]);
    assert!(!hosts[0].can_write(0, 2));
    assert_eq!(hosts[1].read(0)[0], 1);

    assert_eq!(secrets(&[]), first);
    let file = cluster.dir().join("secret");
    std::fs::write(&file, "a-chosen-secret").expect("writable");
    assert_eq!(secrets(&["--chap-secret-file", file.to_str().expect("UTF-8")])[0], "a-chosen-secret");
}
