//! What an operator reads about tenants' volumes: names that work in the next command, sentences, and narrow tables.

use crate::admin_api::client::{NONE, Site, column};
use crate::backups::make;
use crate::support::sites::{SMALL, pair, site};
use ashlar_display::text::width;
use ashlar_test_kit::{free_address, run, run_ok, text};
use regex::Regex;
use serde_json::json;
use std::time::Duration;

const LONG: &str = "elasticsearch-data-production-eu-central-hot-tier-replica-0042";
const ODD: &str = "数据库 \"a\" 'b' $(c),@\n\u{1b}[2J\u{202e}";

/// Returns the cluster name.
fn create(site: &Site, name: &str) -> String {
    format!("volume-{}", make(&site.openstack, "volume", json!({"size": 1, "name": name}), "available"))
}

fn add(site: &Site, kind: &str, volume: &str, name: &str) -> String {
    make(&site.openstack, kind, json!({"volume_id": volume.strip_prefix("volume-"), "name": name}), "available")
}

fn first_words(table: &str) -> Vec<&str> {
    table.lines().skip(1).filter_map(|line| line.split(' ').next()).filter(|word| !word.is_empty()).collect()
}

#[test]
fn every_list_fits_120_columns_and_shows_names() {
    let east = Site::up(&["--mirror-listen", &free_address()]);
    let (cluster, west) = (&east.cluster, site(SMALL));
    pair(cluster, &west);
    let [long, odd, _, _, _, _] = [LONG, ODD, "orders", "old", "secret", "fast"].map(|name| create(&east, name));
    let snapshot = add(&east, "snapshot", &long, LONG);
    add(&east, "backup", &long, ODD);
    for line in [
        &format!("volume clone {long}@snapshot-{snapshot} {LONG}"),
        &format!("volume attach {long}"),
        &format!("volume attach {odd} --iscsi --initiator iqn.1993-08.org.debian:01:compute-node-17.example.com"),
        &format!("qos set {long} total_iops_sec=5000 write_bytes_sec=100MiB read_bytes_sec=200MiB"),
        &format!("schedule create business-hours --volumes {long},{odd} --every 1h --keep-hourly 24 --keep-daily 7"),
        &format!("snapshot group create before-the-upgrade --volumes {long},{odd}"),
        "volume set admin/fast --provision eager --rate 1MiB --no-wait",
        "volume attach admin/fast --nvme",
        "mirror enable admin/orders --peer west",
        "volume delete admin/old --defer 1h",
        "volume delete admin/secret --secure --no-wait",
        "osd kill 2",
    ] {
        cluster.ok_line(line);
    }
    cluster.wait_for_line(Duration::from_secs(60), &["health"], &["admin/"]);

    let reference = cluster.ok_line("generate reference");
    let headings = Regex::new(r"(?m)^\*\*`ashlar ([a-z -]+ list)[ `]").unwrap();
    let lists: Vec<&str> = headings.captures_iter(&reference).map(|found| found.get(1).unwrap().as_str()).collect();
    assert!(lists.len() > 15, "{lists:?}");
    let others = "status,health,health mutes,df,top,perf,metrics,events,protection,mirror status,qos show,config get,\
                  iscsi targets,iscsi sessions,iscsi reservations,nvme subsystems,nvme reservations,key erasures,\
                  upgrade status,volume tree,schedule show business-hours,mirror status admin/orders";
    let with_volumes = "volume snapshot client backup bin job wipe schedule audit events protection status qos";
    // Commands, and the names of targets and hosts, have to stay as they are.
    let literal = Regex::new(r"`[^`]*`|[in]qn\.[^ ]+|next +ashlar .*").unwrap();
    let uuid = Regex::new(&format!("[0-9a-f]{{8}}-[0-9a-f-]{{27}}|{}", east.openstack.id)).unwrap();
    let mut faults = Vec::new();
    for command in lists.into_iter().chain(others.split(',')) {
        let words: Vec<_> = command.split(' ').collect();
        let ran = run(cluster.command(&words).env("ASHLAR_COLUMNS", "120"));
        println!("$ ashlar {command}\n{}{}", ran.stdout, ran.stderr);
        let needs_name = with_volumes.split(' ').any(|noun| noun == words[0]);
        if (!ran.ok && ran.stdout.is_empty()) || (needs_name && !ran.stdout.contains("admin/")) {
            faults.push(format!("{command}: {ran:?}"));
        }
        // A table reaches from its heading to the next empty line, or in `status` to the next label.
        let mut in_table = command == "events";
        for line in ran.stdout.lines() {
            let ends_table = line.is_empty() || (command == "status" && !line.starts_with(' '));
            in_table = !ends_table && (in_table || !line.contains(char::is_lowercase));
            let is_unsafe = line.contains(|c: char| c.is_control() || c == '\u{202e}');
            if (in_table && width(line) > 120) || is_unsafe || uuid.is_match(&literal.replace_all(line, "")) {
                faults.push(format!("{command}: {line:?}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    let rows = east.cli("volume list").as_array().unwrap().len();
    assert_eq!(cluster.ok_line("volume list").lines().count(), 1 + rows, "a pipe gets each row on one line");
    let backups = cluster.ok_line("backup list");
    let row: Vec<_> = backups.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(east.cli(&format!("backup show {:.8}", row[0]))["volume"], long);
    assert_eq!(cluster.ok_line(&format!("backup list {}", row[1])), backups);
}

#[test]
fn a_listed_name_selects_its_own_volume_and_never_an_operators() {
    let site = Site::up(SMALL);
    let cluster = &site.cluster;
    let [db, first, second, ..] = ["db", "twin", "twin", LONG, ODD, ""].map(|name| create(&site, name));
    create(&site, &db);
    cluster.refuses(&["volume", "delete", "db"], "does not exist");
    cluster.ok_line("volume create db --size 8MiB");
    add(&site, "snapshot", &db, "monday");
    add(&site, "snapshot", &db, "daily");
    add(&site, "snapshot", &first, ODD);
    cluster.ok_line("snapshot create admin/db@daily");
    for noun in ["volume", "snapshot"] {
        let table = cluster.ok_line(&format!("{noun} list"));
        let shown = first_words(&table).into_iter().map(|name| cluster.json(&[noun, "show", name])["name"].take());
        assert_eq!(shown.collect::<Vec<_>>(), column(&cluster.json(&[noun, "list"]), "name"), "{table}");
    }
    let refusal = cluster.fails(&["volume", "delete", "admin/twin"]);
    assert!(refusal.contains(&first) && refusal.contains(&second), "{refusal}");
    cluster.refuses(&["volume", "show", "other/db"], "does not exist");
    cluster.refuses(&["snapshot", "delete", &format!("{db}@monday")], "does not exist");
    assert!(first_words(&cluster.ok_line("volume list --raw")).contains(&db.as_str()));
    assert!(cluster.ok_line("volume show admin/db").contains(&db));

    let without_names = cluster.dir().join("credentials/gateway-gateway.1.pem");
    let listed = run_ok(cluster.command(&["snapshot", "list", &db]).env("ASHLAR_CREDENTIALS", without_names));
    assert!(listed.contains(&format!("{db}@snapshot-")), "{listed}");

    cluster.ok_line(&format!("volume delete {second} --defer 1h"));
    // The API applies an operator's change before its next answer.
    site.openstack.expect(0, "GET /v3/volumes", &NONE);
    assert_eq!(site.cli("volume show admin/twin")["name"], first);
    assert_eq!(site.cli("bin restore admin/twin")["name"], second);
}

#[test]
fn both_interfaces_search_the_whole_audit_trail_for_the_same_sentences() {
    let site = Site::up(SMALL);
    let (cluster, auditor) = (&site.cluster, site.user("carol", "auditor", None));
    create(&site, "orders");
    cluster.fails(&["volume", "flatten", "admin/orders"]);
    cluster.ok_line("volume delete admin/orders --now");
    site.openstack.expect(0, "GET /v3/volumes", &NONE);
    assert!(cluster.ok_line("audit list --raw --subject carol").contains("Granted role auditor to user carol"));

    let found = site.cli("audit list --last 1 --subject admin/orders --match created");
    assert!(text(&found[0]["sentence"]).starts_with("Created volume admin/orders~"), "{found}");
    let path = "/audit?limit=1&subject=admin/orders&search=created";
    auditor.until(path, |page| page["items"][0]["sentence"] == found[0]["sentence"] && page["next"].is_null());
    let refused = site.cli("audit list --refused --by admin --since 1h --subject admin/orders");
    assert!(text(&refused[0]["sentence"]).starts_with("Tried to") && refused[1].is_null(), "{refused}");
    for nothing in ["--until 1h", "--since 2999-01-01", "--by nobody", "--subject admin/order"] {
        assert_eq!(site.cli(&format!("audit list {nothing}")), json!([]), "{nothing}");
    }
    cluster.refuses(&["events", "--since", "soon"], "such as 2h");
    cluster.refuses(&["events", "--since", "1h", "--until", "2h"], "range is empty");
    for bad in ["/events?severity=loud", "/events?by=x", "/audit?severity=info", "/audit?since=2&until=1"] {
        assert_eq!(auditor.send(&format!("GET {bad}"), NONE).status, 400, "{bad}");
    }

    let in_tokyo = jiff::Timestamp::from_second(found[0]["at"].as_i64().unwrap() + 9 * 3600).unwrap();
    let time = in_tokyo.strftime("%Y-%m-%d %H:%M:%S JST").to_string();
    let listed =
        run_ok(cluster.command(&["audit", "list", "--since", &time, "--until", &time]).env("TZ", "Asia/Tokyo"));
    assert!(listed.contains(&time) && listed.contains("Created volume"), "{listed}");
}
