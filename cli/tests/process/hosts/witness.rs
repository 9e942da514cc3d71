//! A witness votes, and never receives a key.

use super::*;
use ashlar_types::encryption::EncryptionRequest;
use ashlar_wire_control::proto::AuthorityRequest;
use ashlar_wire_control::proto::enrolment_client::EnrolmentClient;

fn wait_for_witnesses(host: &Host, count: usize) {
    host.cli.wait_for("other witnesses", PATIENCE, &["site", "status"], |status| {
        let reported = status["witnesses"].as_array().expect("a list").iter().filter(|it| it["host"] == "w");
        reported.count() == count
    });
}

fn secrets(host: &Host) -> Vec<String> {
    let files = host.path("credentials").read_dir().expect("joined").flatten();
    let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.ends_with(".pem") || name == "master-keys").collect()
}

#[test]
fn a_witness_stays_without_keys_through_rotation_and_ca_replacement() {
    let ((h1, first), mut witness, address) = (Host::first(), Host::new(), free_address());
    h1.cli.ok(&["key", "rotate"]);
    let (mut h2, token) = (Host::new(), h1.token("h2", "mds"));
    h2.cli.refuses(&["join", &token, "--witness", "--dir", h2.dir()], "not a witness's token");
    assert!(secrets(&h2).is_empty());
    h2.cli.ok(&["join", &token, "--dir", h2.dir()]);
    h2.cli.ok(&["mds", "add", "2", &free_address()]);
    h2.start("mds");
    let token = h1.cli.ok(&["host", "add", "w", "--witness"]);
    witness.cli.ok(&["join", token.trim(), "--witness", "--address", &address, "--dir", witness.dir()]);
    witness.start("mds");
    h1.wait_for(3, "mds", "votes");
    wait_for_witnesses(&h1, 1);
    h1.cli.refuses(&["host", "add", "w", "--roles", "mds"], "has joined as witness");
    h1.cli.refuses(&["host", "add", "h2", "--witness"], "has joined as mds");

    runtime().block_on(async {
        let own = witness.credentials("mds");
        let channel = dial(&first, &Security::Member(own.clone())).await.expect("trusted");
        let fetched = EnrolmentClient::new(channel).fetch_authority(AuthorityRequest {}).await;
        says(fetched.expect_err("denied").message(), "not allowed to fetch the CA's key");
        let client = ControlClient::with_credentials([first.clone()], Some(own)).expect("an address");
        let exchange = EncryptionRequest::KeyFileUpdate { add: [].into(), remove: [].into() };
        says(&client.request(exchange.into()).await.expect_err("denied").to_string(), "not allowed to exchange");
    });

    // The witness may have passed the leadership on before this command sees it lead.
    h1.cli.run(&["mds", "transfer-leader", "3"]);
    h1.cli.ok(&["key", "rotate"]);
    h1.cli.ok(&["key", "destroy", "1"]);
    let old_ca = witness.credentials("mds").authority();
    h1.cli.ok(&["ca", "replace"]);
    assert_ne!(witness.credentials("mds").authority(), old_ca);
    witness.daemons.kill("mds");
    witness.start("mds");
    witness.cli.ok(&["host", "refresh"]);
    assert_eq!(secrets(&witness), ["mds.pem"]);

    // A key that only one site has would be lost with that site.
    h2.daemons.kill("mds");
    h1.wait_for(2, "mds", "heard");
    h1.cli.refuses(&["key", "rotate"], "a witness stores no keys");
    h2.start("mds");
    h1.wait_for(3, "mds", "heard");
    assert!(!h1.cli.ok(&["host", "remove", "w"]).contains("CA's key"));
    wait_for_witnesses(&h1, 0);
}
