//! Daily work on volumes, with and without a project.

use super::client::{Client, GIB, NONE, Site, column};
use ashlar_test_kit::{Nbd, text};
use serde_json::{Value, json};

pub fn connect(client: &Client, volume: &str) -> Nbd {
    let connection = client.ok(&format!("POST {volume}/attach"), json!({}));
    Nbd::open_uri(text(&connection["uri"]))
}

/// Overwrites the first block, and returns the first byte that it had.
fn exchange(client: &Client, volume: &str, byte: u8) -> u8 {
    let mut nbd = connect(client, volume);
    let before = nbd.must_read(0, 4096)[0];
    nbd.must_write(0, &[byte; 4096]);
    assert_eq!(client.get(volume)["volume"]["state"], "attached");
    nbd.disconnect();
    client.ok(&format!("POST {volume}/detach"), NONE);
    before
}

/// Leaves a volume of 2 GiB with a snapshot and a clone of 1 GiB. Returns the paths of the volume and the clone.
fn daily_work(client: &Client, name: &str) -> (String, String) {
    let volume = client.create("POST /volumes", json!({"name": name, "size": GIB}));
    assert_eq!(exchange(client, &volume, 1), 0);
    let snapshot = client.snapshot(&volume, "monday");
    assert_eq!(exchange(client, &volume, 2), 1);
    let clone = client.create(&format!("POST {volume}/clone"), json!({"snapshot": snapshot, "name": "copy"}));
    client.ok(&format!("POST {volume}/revert"), json!({"snapshot": snapshot}));
    assert_eq!([exchange(client, &volume, 3), exchange(client, &clone, 4)], [1, 1]);
    client.ok(&format!("DELETE {volume}/snapshots/{}", client.snapshot(&volume, "brief")), NONE);
    client.ok(&format!("POST {volume}/extend"), json!({"size": 2 * GIB}));
    client.until(&volume, |detail| detail["volume"]["size"] == 2 * GIB && detail["volume"]["state"] == "available");
    let nodes = &client.get(&format!("{clone}/tree"))["nodes"];
    let mut names = column(nodes, "name");
    // Only those who see the cluster's own snapshots see what the revert has kept.
    names.retain(|name| !text(name).starts_with("before-revert-"));
    assert_eq!(names, [name, "monday", "copy"]);
    assert_eq!(column(nodes, "parent")[1..3], column(nodes, "id")[..2]);
    (volume, clone)
}

fn audited_as(admin: &Client, action: &str) -> String {
    let entries = &admin.get("/audit?limit=200")["items"];
    let position = column(entries, "action").iter().position(|it| it == action).expect("an audit entry");
    text(&entries[position]["by"]).to_owned()
}

#[test]
fn an_administrator_manages_volumes_without_a_project() {
    let site = Site::up(&["--osds", "1"]);
    let admin = site.admin();
    daily_work(&admin, "db");
    assert!(audited_as(&admin, "VolumeRevert").contains("operator"));
    admin.ok("PUT /volumes/db/qos", json!({"total_iops_sec": 500}));
    assert_eq!(site.cli("qos show db")[0]["settings"], json!({"total_iops_sec": 500}));

    site.cli("volume attach db --iscsi");
    admin.until("/volumes/db", |detail| detail["attachments"][0]["protocol"] == "iscsi");
    admin.refused("POST /volumes/db/attach", json!({}), "conflict");
    admin.ok("POST /volumes/db/detach", NONE);

    admin.refused("DELETE /volumes/db", NONE, "conflict");
    let to_bin = |name: &str| {
        admin.ok(&format!("DELETE /volumes/{name}?retention=3600"), NONE);
        admin.get("/bin")["items"][0]["id"].clone()
    };
    let restored = admin.create(&format!("POST /bin/{}/restore", to_bin("db")), json!({"name": "back"}));
    assert_eq!(exchange(&admin, &restored, 5), 3);
    admin.ok(&format!("DELETE /bin/{}", to_bin("back")), NONE);
    assert_eq!(admin.get("/bin")["total"], 0);
    assert_eq!(column(&admin.get("/volumes/copy/tree")["nodes"], "kind"), ["deleted", "volume"]);
    admin.ok("DELETE /volumes/copy?retention=0", NONE);
    admin.until("/volumes", |page| page["total"] == 0);
}

#[test]
fn a_projects_quota_and_records_follow_every_change() {
    let site = Site::up(&["--osds", "1"]);
    let project = site.project("shop");
    let (admin, tenant) = (site.admin(), site.user("tenant", "member", Some(&project)));
    let quotas = format!("/v3/os-quota-sets/{project}");
    let used = || {
        let set = &site.openstack.expect(0, &format!("GET {quotas}?usage=true"), &NONE)["quota_set"];
        let used = ["volumes", "snapshots", "gigabytes"].map(|resource| set[resource]["in_use"].clone());
        assert_eq!(column(&tenant.get("/overview")["quotas"], "used")[..3], used);
        used
    };
    let (volume, clone) = daily_work(&tenant, "<b>\"Заказы\"</b>\n注文");
    assert_eq!(used(), [2, 1, 4]);
    assert!(audited_as(&admin, "VolumeRevert").contains("tenant"));
    assert_eq!(tenant.get("/volumes?search=%D0%B7%D0%B0%D0%BA")["total"], 1);

    admin.snapshot(&clone, "by an administrator");
    let gift = admin.create("POST /volumes", json!({"name": "gift", "size": GIB, "project": project}));
    assert_eq!(used(), [3, 2, 6]);
    site.openstack.expect(0, &format!("PUT {quotas}"), &json!({"quota_set": {"gigabytes": 6}}));
    for client in [&tenant, &admin] {
        client.refused("POST /volumes", json!({"name": "more", "size": GIB, "project": project}), "limit");
        client.refused(&format!("POST {gift}/extend"), json!({"size": 2 * GIB}), "limit");
        client.refused(&format!("POST {gift}/snapshots"), json!({"name": "more"}), "limit");
    }

    admin.ok(&format!("DELETE {volume}?retention=1h"), NONE);
    assert_eq!(used(), [2, 1, 3]);
    assert!(audited_as(&admin, "RecordsChange").ends_with("for itself"));
    let entry = &admin.get("/bin?search=shop")["items"][0];
    let restored = admin.create(&format!("POST /bin/{}/restore", entry["id"]), json!({"name": "renamed"}));
    assert_eq!(used(), [3, 2, 6]);
    assert_eq!(exchange(&tenant, &restored, 5), 3);
    for (client, path) in [(&tenant, restored), (&admin, clone), (&tenant, gift)] {
        client.ok(&format!("DELETE {path}?snapshots=true"), NONE);
    }
    assert_eq!(used(), [0, 0, 0]);
    admin.until("/volumes", |page| page["total"] == 0);
}

#[test]
fn an_administrator_reverts_a_projects_volume_to_its_undo_snapshot() {
    let site = Site::up(&["--osds", "1"]);
    let project = site.project("shop");
    let (admin, tenant) = (site.admin(), site.user("tenant", "member", Some(&project)));
    let volume = tenant.create("POST /volumes", json!({"name": "db", "size": GIB}));
    assert_eq!(exchange(&tenant, &volume, 1), 0);
    let (revert, snapshot) = (format!("POST {volume}/revert"), tenant.snapshot(&volume, "monday"));
    assert_eq!(exchange(&tenant, &volume, 2), 1);
    tenant.ok(&revert, json!({"snapshot": snapshot}));

    let undo = |detail: &Value| {
        let is_available = |id: &(Value, Value)| text(&id.0).starts_with("before-revert-") && id.1 == "available";
        let [ids, states] = ["id", "state"].map(|key| column(&detail["snapshots"], key));
        ids.into_iter().zip(states).find(is_available).map(|(id, _)| json!({"snapshot": id}))
    };
    let undo = undo(&admin.until(&volume, |detail| undo(detail).is_some())).expect("an undo snapshot");
    tenant.refused(&revert, undo.clone(), "not_found");
    admin.ok(&revert, undo);
    assert_eq!(exchange(&tenant, &volume, 3), 2);
}

#[test]
fn lists_are_paged_and_bad_input_changes_nothing() {
    let site = Site::up(&["--osds", "1"]);
    let admin = site.admin();
    site.cli("volume create base --size 1MiB");
    site.cli("snapshot create base@gold");
    site.cli("volume clone base@gold --count 300 --first 100 --name-template vm-%03d");
    let page = admin.get("/volumes?search=VM-2&offset=98&limit=5&pool=default");
    assert_eq!((&page["total"], column(&page["items"], "id")), (&json!(100), vec![json!("vm-298"), json!("vm-299")]));
    assert_eq!(column(&admin.get("/volumes")["items"], "id").len(), 50);
    assert_eq!(admin.get(&format!("/volumes?offset={}", u64::MAX)), json!({"items": [], "total": 301}));
    assert_eq!(admin.get("/volumes?pool=other")["total"], 0);
    let tree = admin.get("/volumes/vm-399/tree");
    assert_eq!((&tree["nodes"][2]["id"], &tree["omitted"]), (&json!("vm-399"), &json!(102)));

    for log in ["/audit", "/events"] {
        // The leader records events only once a second.
        let mut page = admin.until(&format!("{log}?limit=2"), |page| page["items"][0].is_object());
        let newest = page["items"][0]["number"].as_u64().expect("an entry");
        let mut numbers = column(&page["items"], "number");
        while !page["next"].is_null() && numbers.len() < 1000 {
            page = admin.get(&format!("{log}?limit=2&before={}", page["next"]));
            numbers.extend(column(&page["items"], "number"));
        }
        assert_eq!(numbers, (1..=newest).rev().map(Value::from).collect::<Vec<_>>(), "{log}");
        assert_eq!(admin.get(&format!("{log}?before=0")), json!({"items": [], "next": null}));
    }

    // The list has no usage until the OSD has reported.
    site.cluster.used_bytes();
    let before = site.cli("volume list");
    for (request, body) in [
        ("GET /volumes?limit=201", NONE),
        ("GET /volumes?offset=-1", NONE),
        ("GET /volumes/%FF", NONE),
        ("GET /history?range=year", NONE),
        ("PUT /osds/first/drain", NONE),
        ("DELETE /volumes/vm-100?retension=60", NONE),
        ("POST /volumes", NONE),
        ("POST /volumes", json!({"name": "<b>", "size": GIB})),
        ("POST /volumes", json!({"name": "a", "size": u64::MAX})),
        ("POST /volumes", json!({"name": "a", "size": GIB, "colour": "red"})),
        ("POST /volumes", json!({"name": "a", "size": GIB, "volume_type": "fast"})),
        ("POST /volumes", json!({"name": "a", "size": GIB, "project": "admin"})),
        ("POST /volumes", json!({"name": "a", "size": GIB / 2, "project": site.openstack.id})),
        ("POST /volumes/base/extend", json!({"size": 512})),
        ("PUT /volumes/base/qos", json!({"speed": 1})),
        ("POST /health/mute", json!({"code": "NOTHING", "seconds": 60})),
        ("POST /health/mute", json!({"code": "OSD_DOWN", "seconds": u64::MAX})),
    ] {
        admin.refused(request, body, "invalid");
    }
    admin.refused("GET /nothing", NONE, "not_found");
    admin.refused("PATCH /volumes", NONE, "method_not_allowed");
    assert_eq!(site.cli("volume list"), before);
}
