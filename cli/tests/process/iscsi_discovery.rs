//! A gateway that tells only who proves himself which targets there are.

use ashlar_test_kit::{Cluster, Daemons, binary, free_address, free_port, missing, run};
use std::process::{Command, Stdio};
use std::time::Duration;

#[test]
fn targets_are_listed_for_who_proves_himself_where_that_is_set() {
    if missing("targets_are_listed_for_who_proves_himself_where_that_is_set", &["iscsi-ls"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    let mds = cluster.up_again(&[])["mds"][0].as_str().expect("an address").to_owned();
    let [config, socket, secret] = ["other.toml", "other.sock", "secret"].map(|name| cluster.dir().join(name));
    let portal = free_address();
    let text = format!(
        "name = \"other\"\nmds = [\"{mds}\"]\nnbd_listen = \"127.0.0.1:{}\"\nnbd_socket = \"{}\"\n\
         [iscsi]\nlisten = \"{portal}\"\ndiscovery = {{ user = \"finder\", secret_file = \"{}\" }}\n",
        free_port(),
        socket.display(),
        secret.display()
    );
    std::fs::write(&config, text).expect("ours");
    std::fs::write(&secret, "twelve-bytes\nand a remark\n").expect("ours");
    let mut daemons = Daemons::default();
    let mut command = Command::new(binary());
    daemons.start("gateway", command.arg("gateway").arg("--config").arg(&config).stderr(Stdio::null()));
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    cluster.wait_until_ok(
        "the gateway is a portal",
        Duration::from_secs(30),
        &["volume", "attach", "v", "--iscsi", "--gateway", "other"],
    );
    let list = |who: &str| run(Command::new("timeout").args(["10", "iscsi-ls", &format!("iscsi://{who}{portal}")]));
    let listed = list("finder%twelve-bytes@");
    assert!(listed.ok && listed.stdout.contains("volume-"), "{listed:?}");
    for who in ["", "finder%something-else@", "other%twelve-bytes@"] {
        assert!(!list(who).ok, "{who}");
    }
}
