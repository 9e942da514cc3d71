//! The command, its configuration and its socket.

use super::plugin::*;
use ashlar_csi::proto::identity_client::IdentityClient;
use ashlar_csi::proto::node_client::NodeClient;
use ashlar_csi::proto::{Empty, NodeInfo, Topology};
use ashlar_test_kit::{run, signal};
use std::fs;
use std::path::Path;

fn assert_refused(directory: &Path, settings: &str, reason: &str) {
    let ran = run(&mut command(directory, settings));
    assert!(ran.stderr.starts_with("ashlar: ") && !ran.ok && ran.stderr.contains(reason), "{settings}: {ran:?}");
}

#[test]
fn bad_settings_are_explained() {
    let directory = tempfile::tempdir().unwrap();
    for (settings, reason) in [
        ("", "nothing to serve"),
        ("controler = true", "controler"),
        ("controller = true", "OS_AUTH_URL"),
        ("controller = true\nfailover = true", "only in a Kubernetes pod"),
        ("failover = true\n[node]", "needs controller"),
        ("topology = true\n[node]", "node.zone"),
        ("[node]\nmount_namespace = '/dev/null'", "cannot enter the mount namespace"),
    ] {
        assert_refused(directory.path(), settings, reason);
    }
}

#[test]
fn a_node_needs_no_credential_and_replaces_neither_a_file_nor_a_live_socket() {
    let directory = tempfile::tempdir().unwrap();
    let [name, state, socket] = ["name", "state", "csi.sock"].map(|file| directory.path().join(file));
    let settings =
        format!("topology = true\n[node]\nzone = 'z'\ninitiator_file = {name:?}\nstate_directory = {state:?}");
    fs::write(&socket, format!("InitiatorName={NODE_A}\n")).unwrap();
    assert_refused(directory.path(), &settings, "cannot listen on");
    fs::rename(socket, name).unwrap();
    let mut plugin = Plugin::start(directory.path(), &settings, &[]);
    assert_refused(directory.path(), &settings, "cannot listen on");

    let info = plugin.call(async |c| IdentityClient::new(c).get_plugin_info(Empty {}).await).unwrap();
    assert_eq!((&*info.name, &*info.vendor_version), ("csi.ashlar.io", env!("CARGO_PKG_VERSION")));
    let node = plugin.call(async |c| NodeClient::new(c).node_get_info(Empty {}).await).unwrap();
    assert_eq!(node, NodeInfo { node_id: NODE_A.into(), accessible_topology: Some(Topology::of_zone("z")) });
    assert_eq!(code(plugin.create(claim("a"))), tonic::Code::Unimplemented);
    signal(plugin.process.id().try_into().unwrap(), rustix::process::Signal::TERM);
    assert!(plugin.process.wait().unwrap().success());
}
