//! Pairing clusters with `ashlar up --mirror-listen` and `ashlar mirror peer`.

use crate::health::first_problem;
use crate::support::sites::{SMALL, Sites, endpoint, site};
use ashlar_test_kit::{Cluster, free_address, run_ok, words};
use serde_json::{Value, json};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;

fn only_peer(cluster: &Cluster) -> Value {
    let list = cluster.json_line("mirror peer list");
    assert_eq!((list["peers"].as_array().map(Vec::len), &list["tokens"]), (Some(1), &json!([])), "{list}");
    list["peers"][0].clone()
}

fn listen(cluster: &Cluster) -> String {
    let address = free_address();
    let up = cluster.up_again(&["--mirror-listen", &address]);
    assert_eq!((&up["started"], &up["mirror_address"]), (&json!(["api"]), &json!(address)));
    address
}

#[test]
fn a_running_plaintext_cluster_gets_an_endpoint_pairs_and_moves() {
    let (east, west) = (Cluster::up(&["--osds", "1", "--plaintext"]), site(SMALL));
    east.refuses_line("mirror peer token west", "ashlar up --mirror-listen");
    let api = east.pid("api");
    east.refuses_line(&format!("up --mirror-listen {}", endpoint(&west)), "cannot listen on port");
    assert_eq!(east.pid("api"), api);
    listen(&east);
    assert_eq!(east.up_again(&["--mirror-listen", "127.0.0.1"])["started"], json!([]));

    let token = east.ok_line("mirror peer token west");
    assert_eq!(east.json_line("mirror peer list")["tokens"][0]["name"], "west");
    east.refuses_line(&format!("mirror peer add east {token}"), "itself");
    west.refuses_line(&format!("mirror peer add {token}"), "before the token");
    west.refuses_line(&format!("mirror peer add east {}", &token[..60]), "incomplete");
    west.refuses_line(&format!("mirror peer add east {token} --pool nowhere"), "pool nowhere does not exist");
    let wrapped =
        format!("mirror peer add east {}\r\n {} --bandwidth 10MiB --pool default", &token[..60], &token[60..]);
    assert_eq!(west.json_line(&wrapped)["known_as"], "west");
    let peer = only_peer(&west);
    assert_eq!(json!([peer["reachable"], peer["bandwidth"], peer["pool"]]), json!([true, 10 << 20, "default"]));
    assert_eq!(only_peer(&east)["reachable"], true);

    let moved = listen(&east);
    assert_eq!(only_peer(&west)["reachable"], false);
    west.refuses_line("mirror peer set east", "--bandwidth");
    west.refuses_line("mirror peer set east --bandwidth 1KiB", "at least 64KiB");
    west.refuses_line("mirror peer set east --address nowhere", "HOST:PORT");
    west.refuses_line("mirror peer set north --any-pool", "peer north does not exist");
    west.ok_line(&format!("mirror peer set east --address {moved} --bandwidth none --any-pool"));
    let peer = only_peer(&west);
    assert_eq!(json!([peer["reachable"], peer["bandwidth"], peer["pool"]]), json!([true, null, null]));

    east.up_again(&["--mirror-listen", "off"]);
    assert!(TcpStream::connect(&moved).is_err());
    east.refuses_line("mirror peer token north", "ashlar up --mirror-listen");
}

#[test]
fn an_endpoint_stays_with_its_directory_and_its_port() {
    let (original, copy) = (site(SMALL), Cluster::nothing());
    original.ok(&["down"]);
    run_ok(std::process::Command::new("cp").arg("-aT").args([original.dir(), copy.dir()]));
    assert_eq!(copy.up_again(&[])["mirror_address"], Value::Null);

    let address = endpoint(&original);
    let taken = TcpListener::bind(&address).expect("the port is free");
    original.up_again(&[]);
    let problem = first_problem(&original, "API_DEGRADED", "api.");
    assert!(problem.to_string().contains(&format!("cannot listen for mirror peers on {address}")), "{problem}");
    drop(taken);
    original.wait_healthy();
    TcpStream::connect(&address).expect("the API has taken the port without a restart");
    listen(&original);
}

#[test]
fn a_rebuilt_site_gets_the_mirrors_of_the_lost_one_only_on_request() {
    let Sites { east, west } = Sites::up();
    east.ok_line("volume create db --size 16MiB");
    east.ok_line("mirror enable db --peer west --wait");
    drop(west);
    east.refuses_line("mirror peer token west", "is taken");
    east.refuses_line("mirror peer remove west", "it has mirrors (db)");
    east.ok_line("mirror peer remove west --force");
    east.refuses_line("mirror peer token west", "mirrors still name");

    let rebuilt = site(SMALL);
    let mut token =
        east.command(&words("mirror peer token west --replace")).stdout(Stdio::piped()).spawn().expect("it starts");
    let added = rebuilt.command(&words("mirror peer add east -")).stdin(token.stdout.take().expect("a pipe")).output();
    assert!(
        token.wait().expect("it ends").success() && added.as_ref().is_ok_and(|added| added.status.success()),
        "{added:?}"
    );
    rebuilt.wait_until_ok("the rebuilt site has no point", Duration::from_secs(120), &words("mirror verify db"));
}
