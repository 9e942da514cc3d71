//! The metrics endpoints, service discovery and `ashlar top`.

use crate::production::ByHand;
use ashlar_test_kit::rest::ask;
use ashlar_test_kit::{Cluster, Daemons, Nbd, eventually, free_ports, kill, missing};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

fn get(address: &str, path: &str) -> Result<String, String> {
    let (head, body) = ask(address, &format!("GET {path}"), "", "").map_err(|error| error.to_string())?;
    if head.starts_with("HTTP/1.1 200") { Ok(body) } else { Err(format!("{head}\n{body}")) }
}

/// `HOST:PORT` of the first daemon whose name begins with `prefix`.
fn listed_address(listed: &Value, prefix: &str) -> Option<String> {
    let is_wanted = |daemon: &&Value| daemon["daemon"].as_str().is_some_and(|name| name.starts_with(prefix));
    Some(listed["daemons"].as_array()?.iter().find(is_wanted)?["url"].as_str()?.split('/').nth(2)?.to_owned())
}

pub fn address_of(cluster: &Cluster, prefix: &str) -> String {
    eventually(prefix, || listed_address(&cluster.json(&["metrics"]), prefix).ok_or("no endpoint is listed".into()))
}

/// The values of a scrape, by the name and labels of their series.
pub fn scrape(address: &str) -> Result<BTreeMap<String, f64>, String> {
    let mut values = BTreeMap::new();
    for line in get(address, "/metrics")?.lines().filter(|line| !line.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ').expect(line);
        assert_eq!(values.insert(series.to_owned(), value.parse().expect(line)), None, "{series} is repeated");
    }
    Ok(values)
}

/// Waits until the first series that begins with `ashlar_` and `prefix` has such a value.
pub fn wait_for(address: &str, prefix: &str, holds: impl Fn(f64) -> bool) {
    eventually(prefix, || {
        let values = scrape(address)?;
        let found = values.iter().find(|(series, _)| series.starts_with(&format!("ashlar_{prefix}")));
        found.filter(|(_, value)| holds(**value)).map(drop).ok_or_else(|| format!("{found:?}"))
    });
}

fn set(cluster: &Cluster, daemon: &str, key: &str, value: impl Into<toml::Value>) {
    cluster.configure(daemon, |config| drop(config.insert(key.to_owned(), value.into())));
}

fn write(nbd: &mut Nbd, times: usize) {
    (0..times).for_each(|_| nbd.must_write(0, &[1; 4096]));
}

fn discover(address: &str, count: usize) -> Vec<Value> {
    eventually("not all daemons are discovered", || {
        let text = get(address, "/targets")?;
        let groups: Vec<Value> = serde_json::from_str(&text).expect("a list");
        if groups.len() == count { Ok(groups) } else { Err(text) }
    })
}

#[test]
fn discovery_finds_every_daemon_and_every_family_is_documented() {
    const MANUAL: &str = include_str!("../../../docs/reference/metrics.md");
    let cluster = Cluster::up(&["--osds", "3"]);
    write(&mut cluster.volume("v", "8MiB").connect(), 1);
    wait_for(&address_of(&cluster, "gateway"), "volume_errors_total", |errors| errors == 0.0);
    let mds = address_of(&cluster, "mds");
    let groups = discover(&mds, 6);
    let roles: Vec<&Value> = groups.iter().map(|group| &group["labels"]["role"]).collect();
    assert_eq!(roles, ["mds", "osd", "osd", "osd", "gateway", "api"]);
    for group in &groups {
        assert_eq!(group["labels"]["cluster"], cluster.status()["cluster"]);
        let address = group["targets"][0].as_str().expect("an address");
        assert!(address.starts_with("127.0.0.1:"), "{address}");
        wait_for(address, "certificate_expiry_timestamp_seconds", |at| at > ashlar_trust::unix_now() as f64);
        for line in get(address, "/metrics").expect("served").lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
            let name = line.trim_start_matches("ashlar_");
            let name = format!("`{}`", name.split(' ').next().expect("a name"));
            assert!(MANUAL.contains(&name) || MANUAL.contains(&name.replace("gateway_", "volume_")), "{name}");
        }
    }

    kill(cluster.pid("osd.2").expect("it runs"));
    wait_for(&mds, r#"osd_up{osd="osd.2""#, |up| up == 0.0);
    wait_for(&mds, r#"health_check{code="OSD_DOWN""#, |problems| problems == 1.0);
    wait_for(&mds, r#"pgs{pool="default",state="active"}"#, |pgs| pgs == 0.0);
    wait_for(&mds, "recovery_pending_copies", |copies| copies > 0.0);
    assert_eq!(discover(&mds, 6), groups, "a dead daemon stays a target");
}

#[test]
fn requests_are_counted_exactly_over_short_connections_and_shown_by_top() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let (export, gateway) = (cluster.volume("v", "8MiB"), address_of(&cluster, "gateway"));
    let connect = || Nbd::open(&export.address, "v");
    for _ in 0..3 {
        let mut nbd = connect();
        write(&mut nbd, 5);
        nbd.must_read(0, 512);
        nbd.disconnect();
    }
    for (series, expected) in [
        (r#"volume_requests_total{volume="v",pool="default",op="write"}"#, 15),
        (r#"volume_bytes_total{volume="v",pool="default",op="read"}"#, 3 * 512),
        (r#"volume_request_duration_seconds_bucket{le="+Inf",volume="v",pool="default",op="write"}"#, 15),
        (r#"gateway_bytes_total{op="write"}"#, 15 * 4096),
        ("volume_throttled_requests_total", 0),
        ("volume_requests_in_flight", 0),
    ] {
        wait_for(&gateway, series, |value| value == f64::from(expected));
    }
    wait_for(&address_of(&cluster, "osd"), r#"osd_request_duration_seconds_count{op="write"}"#, |count| count >= 15.0);

    cluster.ok(&["qos", "set", "v", "write_iops_sec=5"]);
    let mut nbd = connect();
    eventually("top does not show the load", || {
        write(&mut nbd, 3);
        let top = cluster.json(&["top"]);
        let rates = [&top["volumes"][0]["throttled"], &top["total"]["write"]["iops"], &top["osds"][0]["write"]["iops"]];
        let is_shown = top["volumes"][0]["name"] == "v" && rates.iter().all(|rate| rate.as_f64() > Some(0.0));
        is_shown.then_some(()).ok_or(top.to_string())
    });
    wait_for(&gateway, "volume_throttled_seconds_total", |seconds| seconds > 0.0);
    eventually("top still shows load", || {
        let top = cluster.json(&["top"]);
        (top["volumes"] == json!([]) && top["osds"][0]["write"]["iops"] == 0.0).then_some(()).ok_or(top.to_string())
    });
    assert_eq!(cluster.ok(&["top", "--times", "2"]).matches("VOLUME").count(), 2);
    cluster.refuses(&["top", "--interval", "0"], "--interval");
}

#[test]
fn iscsi_requests_are_counted_under_their_volume() {
    if missing("iscsi_requests_are_counted_under_their_volume", &["iscsi-perf"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "8MiB"]);
    let attached = cluster.json(&["volume", "attach", "v", "--iscsi"]);
    let mut initiator = Daemons::default();
    initiator
        .start("initiator", Command::new("iscsi-perf").args(["-m", "1", attached["uri"].as_str().expect("a URI")]));
    let gateway = address_of(&cluster, "gateway");
    wait_for(&gateway, r#"volume_bytes_total{volume="v",pool="default",op="read"}"#, |bytes| bytes > 0.0);
    wait_for(&gateway, r#"gateway_clients{protocol="iscsi"}"#, |sessions| sessions == 1.0);
}

#[test]
fn the_settings_apply_and_a_taken_port_stops_no_daemon() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["down"]);
    let first = free_ports(2);
    let [taken, next] = [first, first + 1].map(|port| format!("127.0.0.1:{port}"));
    let squatter = TcpListener::bind(&taken).expect("reserved");
    set(&cluster, "mds.1", "metrics_listen", taken.as_str());
    set(&cluster, "gateway", "metrics_listen", format!("{taken}-{}", first + 1));
    set(&cluster, "gateway", "metrics_volumes_max", 0);
    set(&cluster, "osd.1", "metrics_listen", "9100");
    let config = cluster.path("osd.1/config.toml");
    cluster.refuses(&["osd", "--config", &config, "--print-config"], "metrics_listen");
    set(&cluster, "osd.1", "metrics_listen", "off");
    cluster.up_again(&[]);

    write(&mut cluster.volume("v", "8MiB").connect(), 2);
    wait_for(&next, r#"gateway_requests_total{op="write"}"#, |writes| writes == 2.0);
    wait_for(&next, "gateway_volumes_omitted", |volumes| volumes == 1.0);
    for daemon in ["mds", "osd"] {
        eventually("an endpoint is still listed", || {
            listed_address(&cluster.json(&["metrics"]), daemon).map_or(Ok(()), Err)
        });
    }
    drop(squatter);
    assert_eq!(address_of(&cluster, "mds"), taken);
    wait_for(&taken, "raft_is_leader", |leads| leads == 1.0);
    cluster.ok(&["gateway", "restart"]);
    wait_for(&next, r#"gateway_requests_total{op="write"}"#, |writes| writes == 0.0);
}

#[test]
fn only_the_leader_serves_the_clusters_metrics() {
    let mut cluster = ByHand::start(3);
    let find = |name| eventually(name, || listed_address(&cluster.json(&["metrics"]), name).ok_or("not listed".into()));
    let mut nodes = Vec::from(["mds.1", "mds.2", "mds.3"].map(|name| (name.replace('.', "-"), find(name))));
    // The leader stores new addresses within a second, and at the latest together with its next event.
    discover(&nodes[0].1, 7);
    cluster.daemons.kill("osd-3");
    eventually("the failure is no event", || {
        let events = cluster.json(&["events", "--subject", "osd.3", "--severity", "warning"]).to_string();
        if events.contains("osd_down") { Ok(()) } else { Err(events) }
    });
    for _ in 0..2 {
        let leader = eventually("not exactly the leader serves them", || {
            let pages = nodes.iter().map(|(_, address)| scrape(address)).collect::<Result<Vec<_>, _>>()?;
            let serving = pages.iter().filter(|page| page.contains_key("ashlar_health_status")).count();
            let leader = pages.iter().position(|page| page.get("ashlar_raft_is_leader") == Some(&1.0));
            leader.filter(|_| serving == 1).ok_or(format!("{serving} nodes do"))
        });
        nodes.iter().for_each(|(_, address)| drop(discover(address, 7)));
        cluster.daemons.kill(&nodes.remove(leader).0);
    }
    wait_for(&nodes[0].1, "raft_has_leader", |has_leader| has_leader == 0.0);
    assert!(get(&nodes[0].1, "/targets").is_err_and(|response| response.starts_with("HTTP/1.1 503")));
}

#[test]
fn bad_requests_and_idle_connections_do_not_prevent_a_scrape() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let address = address_of(&cluster, "osd");
    let connect = || TcpStream::connect(&address).expect("it listens");
    let mut idle: Vec<TcpStream> = (0..50).map(|_| connect()).collect();
    for garbage in [b"\x16\x03\x01\0\r\n\r\n".to_vec(), [&b"GET /"[..], &[b'a'; 1 << 20]].concat()] {
        // The daemon may hang up before it has read everything.
        let _ = connect().write_all(&garbage);
    }
    for (request, status) in
        [("POST /metrics", 405), ("GET /targets", 404), ("GET /../x", 404), ("GET /metrics?a", 200)]
    {
        let (head, _) = ask(&address, request, "", "").expect("answered");
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {head}");
    }
    assert_eq!(idle[0].read(&mut [0]).expect("closed"), 0);
}
