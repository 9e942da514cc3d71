//! NBD is no way around the names and secrets that a volume's iSCSI target asks for.

use ashlar_test_kit::nbd::{greet, read_option_reply, send_option};
use ashlar_test_kit::{Cluster, Nbd, Project, wait_until};
use serde_json::{Value, json};
use std::net::TcpStream;
use std::time::Duration;

const HOST: &str = "iqn.2026-12.example:host";
const PATIENCE: Duration = Duration::from_secs(60);

fn is_kept_out(address: &str, export: &str) -> Result<(), String> {
    match Nbd::connect(address, export).map_err(|error| error.to_string()) {
        Err(refusal) if refusal.contains("0x80000002") && refusal.contains("certain initiators") => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

fn assert_kept_out(address: &str, export: &str) {
    wait_until("it is not refused for its target", PATIENCE, || {
        // A gateway that is slow to hear from the metadata service may refuse for that reason first.
        is_kept_out(address, export).inspect_err(|outcome| assert!(!outcome.starts_with("Ok"), "{export} is served"))
    });
}

/// By `NBD_OPT_LIST`.
pub fn listed(address: &str) -> Vec<String> {
    let mut stream = TcpStream::connect(address).expect("listens");
    greet(&mut stream).and_then(|()| send_option(&mut stream, 3, &[])).expect("an NBD server");
    let next = || {
        let (reply, data) = read_option_reply(&mut stream).expect("an answer");
        (reply == 2).then(|| String::from_utf8_lossy(&data[4..][..usize::from(data[3])]).into_owned())
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn a_target_that_asks_for_a_name_or_a_secret_keeps_nbd_clients_out() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let attach = |name: &str, options: &[&str]| {
        cluster.ok(&[&["volume", "attach", name, "--iscsi", "--shared"][..], options].concat());
    };
    for name in ["plain", "free", "named", "secret"] {
        cluster.ok(&["volume", "create", name, "--size", "8MiB"]);
    }
    let address = cluster.attach(&["plain", "--shared"]).address;
    attach("free", &["--open"]);
    attach("named", &["--initiator", HOST]);
    attach("secret", &["--chap", "me"]);
    for name in ["named", "secret", &format!("id:{}", cluster.json(&["volume", "show", "secret"])["id"])] {
        assert_kept_out(&address, name);
    }
    assert_eq!(listed(&address), ["plain", "free"]);

    // Neither command makes an attachment that some of its clients can't use.
    cluster.refuses(&["volume", "attach", "named", "--shared"], "certain initiators");
    cluster.refuses(&["volume", "attach", "plain", "--iscsi", "--shared", "--chap", "me"], "detach it there first");

    let mut nbd = Nbd::connect(&address, "free").expect("anybody may use it");
    nbd.must_write(0, &[1; 512]);
    attach("free", &["--chap", "me"]);
    assert_eq!(nbd.receive().expect_err("closed").kind(), std::io::ErrorKind::UnexpectedEof);
    assert_kept_out(&address, "free");

    cluster.attach(&["free", "--force"]);
    // The takeover has fenced this process, which did not close the disk itself.
    let config = cluster.path("gateway/config.toml");
    cluster.ok(&["gateway", "readmit", "free", "--config", &config]);
    assert_eq!(Nbd::open(&address, "free").read(0, 512).expect("connected"), Ok(vec![1; 512]));
}

/// With the volume API, and its administrator.
pub fn cloud(options: &[&str]) -> (Cluster, Project) {
    let cluster = Cluster::with_ports();
    cluster.up_again(&[&["--osds", "1"], options].concat());
    let admin = Project::of(&cluster);
    (cluster, admin)
}

/// Its id.
pub fn available_volume(admin: &Project) -> String {
    crate::backups::make(admin, "volume", json!({"size": 1}), "available")
}

#[test]
fn a_volume_of_the_api_is_open_over_nbd_only_while_a_host_has_it_so() {
    let (_cluster, admin) = cloud(&[]);
    let volume = available_volume(&admin);
    let act = |action: &str, connector: &Value| {
        admin.expect(0, &format!("POST /v3/volumes/{volume}/action"), &json!({action: {"connector": connector}}))
    };
    let (over_iscsi, over_nbd) = (json!({"host": "one", "initiator": HOST}), json!({"host": "two"}));
    assert_eq!(act("os-initialize_connection", &over_iscsi)["connection_info"]["driver_volume_type"], "iscsi");
    let told = act("os-initialize_connection", &over_nbd);
    let uri = told["connection_info"]["data"]["uri"].as_str().expect("a URI");
    let (address, export) = uri.trim_start_matches("nbd://").split_once('/').expect("an export");
    let mut nbd = Nbd::open(address, export);
    nbd.must_write(0, &[1; 512]);
    act("os-terminate_connection", &over_nbd);
    assert_eq!(nbd.receive().expect_err("closed").kind(), std::io::ErrorKind::UnexpectedEof);
    assert_kept_out(address, export);
}

#[test]
fn a_connected_host_loses_a_volume_that_is_deleted() {
    let (_cluster, admin) = cloud(&[]);
    let path = format!("/v3/volumes/{}", available_volume(&admin));
    let body = json!({"os-initialize_connection": {"connector": {"host": "one"}}});
    let told = admin.expect(0, &format!("POST {path}/action"), &body);
    let uri = told["connection_info"]["data"]["uri"].as_str().expect("a URI");
    let (address, export) = uri.trim_start_matches("nbd://").split_once('/').expect("an export");
    let mut nbd = Nbd::open(address, export);
    nbd.must_write(0, &[1; 512]);
    admin.expect(0, &format!("DELETE {path}"), &Value::Null);
    wait_until("the volume stays", Duration::from_secs(60), || {
        let list = admin.expect(0, "GET /v3/volumes", &Value::Null);
        (list["volumes"] == json!([])).then_some(()).ok_or(list.to_string())
    });
    assert!(!matches!(nbd.write(0, &[2; 512]), Ok(Ok(_))));
}
