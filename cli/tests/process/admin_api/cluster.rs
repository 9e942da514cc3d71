//! Watching and operating the cluster, also while parts of it fail.

use super::client::{Client, GIB, NONE, PASSWORD, Site, column};
use super::volumes::connect;
use ashlar_test_kit::{freeze, kill, signal, text};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::time::Duration;

fn is_positive(value: &Value) -> bool {
    value.as_f64().is_some_and(|number| number > 0.0)
}

fn has_writes(history: &Value) -> bool {
    history["write_iops"].as_array().expect("a column").iter().any(is_positive)
}

#[test]
fn a_disk_is_drained_and_a_failure_is_shown_and_muted() {
    let site = Site::up(&["--osds", "4"]);
    let admin = site.admin();
    let plan = admin.get("/osds/4/drain-plan");
    assert!(plan["possible"] == true && is_positive(&plan["copies"]), "{plan}");
    admin.ok("PUT /osds/4/drain", NONE);
    let topology = admin.until("/topology", |it| it["hosts"][0]["osds"][3]["placement"] == "out");
    assert_eq!(admin.get("/osds/3/drain-plan")["possible"], false);
    admin.refused("PUT /osds/3/drain", NONE, "conflict");

    // The only host has all copies and the only metadata node.
    let maintenance = format!("PUT /hosts/{}/maintenance", text(&topology["hosts"][0]["name"]));
    for force in [false, true] {
        let reply = admin.send(&maintenance, json!({"seconds": 60, "force": force}));
        assert_eq!(text(&reply.body["error"]["message"]).contains("majority"), !force, "{reply:?}");
    }
    site.cluster.ok(&["down"]);
    let config = site.cluster.dir().join("osd.4/config.toml");
    let mut table: toml::Table = std::fs::read_to_string(&config).expect("written by up").parse().expect("TOML");
    table.insert("host".to_owned(), "spare".into());
    std::fs::write(&config, table.to_string()).expect("writable");
    site.cluster.up_again(&[]);
    site.cluster.wait_in_sync(Duration::from_secs(90));
    admin.ok("PUT /hosts/spare/maintenance", json!({"seconds": 600, "force": true}));
    assert!(column(&admin.get("/topology")["hosts"], "maintenance_until").iter().any(is_positive));
    admin.ok("DELETE /hosts/spare/maintenance", NONE);
    assert_eq!(site.cli("host maintenance list"), json!([]));

    site.cli("volume create zeroed --size 256MiB --provision eager --rate 1MiB --no-wait");
    let job = &admin.until("/jobs?search=zeroed", |page| page["total"] == 1)["items"][0]["id"];
    for (verb, paused) in [("pause", true), ("resume", false)] {
        admin.ok(&format!("POST /jobs/{job}/{verb}"), NONE);
        let shown = site.cli(&format!("job show {job}"));
        assert_eq!((&shown["paused"], &shown["rate"]), (&json!(paused), &json!(1 << 20)));
    }
    admin.ok(&format!("POST /jobs/{job}/cancel"), NONE);
    admin.until("/jobs?search=zeroed", |page| page["total"] == 0);
    admin.ok("DELETE /osds/4/drain", NONE);
    assert!(!admin.get("/topology").to_string().contains("\"out\""));

    kill(site.cluster.pid("osd.2").expect("running"));
    admin.until("/overview", |it| it["cluster"]["health"]["problems"][0]["code"] == "OSD_DOWN");
    admin.ok("POST /health/mute", json!({"code": "OSD_DOWN", "seconds": 600, "reason": "<new disk>"}));
    assert_eq!(admin.get("/health")["muted"][0]["mute"]["reason"], "<new disk>");
    admin.ok("POST /health/unmute", json!({"code": "OSD_DOWN", "subject": "osd.2"}));
    assert_eq!(admin.get("/health")["muted"], json!([]));
}

#[test]
fn load_shows_in_pages_and_metrics_and_its_history_survives_a_restart() {
    let site = Site::up(&["--osds", "1"]);
    let (admin, shop) = (site.admin(), site.project("shop"));
    let tenant = site.user("tenant", "member", Some(&shop));
    let other = site.user("other", "member", Some(&site.project("lab")));
    let volume = tenant.create("POST /volumes", json!({"name": "orders", "size": 2 * GIB}));
    let nbd = RefCell::new(connect(&tenant, &volume));
    let write_until = |client: &Client, path: &str, condition: fn(&Value) -> bool| {
        client.until(path, |body| {
            nbd.borrow_mut().must_write(0, &[1; 4096]);
            condition(body)
        })
    };
    write_until(&admin, &volume, |it| it["clients"][0]["protocol"] == "nbd" && is_positive(&it["used"]));
    write_until(&admin, &format!("{volume}/latency"), |it| is_positive(&it["osds"][0]["stages"][0]["mean_ms"]));
    write_until(&tenant, "/history?range=5m", has_writes);
    write_until(&tenant, "/overview", |it| {
        it["busiest"][0]["name"] == "orders" && is_positive(&it["load"]["write_iops"])
    });
    assert_eq!(other.get("/overview")["busiest"], json!([]));
    assert!(!has_writes(&other.get("/history")));
    nbd.into_inner().disconnect();

    admin.until("/topology", |it| column(&it["daemons"], "kind").contains(&json!("api")));
    let daemons = &site.cli("metrics")["daemons"];
    let api = column(daemons, "role").iter().position(|role| role == "api").expect("the API has reported");
    let address = text(&daemons[api]["url"]).trim_start_matches("http://").trim_end_matches("/metrics");
    let metrics = Client::new(address).raw("GET /metrics", "").body;
    for series in [
        &format!("ashlar_project_usage{{project=\"{shop}\",resource=\"gigabytes\"}} 2"),
        "ashlar_api_requests_total{api=\"admin\",method=\"POST\",status=\"201\"} 1",
        "ashlar_api_tasks{kind=\"mirror\",state=\"running\"} 0",
    ] {
        assert!(text(&metrics).contains(series), "{series} is not in {metrics}");
    }

    site.cluster.ok(&["down"]);
    site.cluster.up_again(&[]);
    assert!(has_writes(&admin.get("/history?range=24h")) && has_writes(&tenant.get(&format!("{volume}/history"))));
}

#[test]
fn the_last_known_state_is_served_while_the_metadata_service_hangs() {
    let site = Site::up(&["--osds", "1"]);
    let (admin, tenant) = (site.admin(), site.user("tenant", "member", Some(&site.project("shop"))));
    admin.create("POST /volumes", json!({"name": "db", "size": GIB}));
    admin.ok("POST /volumes/db/attach", json!({}));
    admin.until("/overview", |it| it["stale_since"].is_null() && is_positive(&it["cluster"]["capacity"]["total"]));
    let mds = site.cluster.pid("mds.1").expect("running");
    freeze(mds);
    let overview = admin.until("/overview", |it| it["cluster"]["health"]["problems"][0]["code"] == "MDS_NO_LEADER");
    assert!(is_positive(&overview["stale_since"]) && is_positive(&overview["cluster"]["capacity"]["total"]));
    for path in
        "session topology pools jobs bin backups history volumes/db volumes/db/tree volumes/db/latency".split(' ')
    {
        let reply = admin.send(&format!("GET /{path}"), NONE);
        assert!(reply.status == 200 && reply.header("x-ashlar-stale-since").is_some(), "{path}: {reply:?}");
    }
    assert_eq!([&admin, &tenant].map(|client| client.ok("GET /volumes", NONE)["total"].clone()), [1, 0]);
    admin.with("X-Auth-Token", "wrong").refused("GET /volumes", NONE, "unauthenticated");
    admin.refused("POST /volumes/db/detach", NONE, "metadata_unavailable");
    site.anonymous().refused("POST /session", json!({"user": "tenant", "password": PASSWORD}), "metadata_unavailable");

    signal(mds, Signal::CONT);
    admin.until("/overview", |it| it["stale_since"].is_null());
    assert_eq!(admin.get("/volumes/db")["volume"]["state"], "attached");
}
