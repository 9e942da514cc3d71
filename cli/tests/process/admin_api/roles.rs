//! Every route with every role, and the isolation of projects.

use super::client::{GIB, NONE, PASSWORD, Site, column, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const READERS: &[&str] = &["admin", "system_administrator", "auditor", "manager", "member", "reader"];
const WRITERS: &[&str] = &["admin", "system_administrator", "manager", "member"];
const OBSERVERS: &[&str] = &["admin", "system_administrator", "auditor"];
const ADMINS: &[&str] = &["admin", "system_administrator"];

/// Written out, so that a route in the wrong group of the server's table fails the test.
const ROUTES: &[(&str, &[&str])] = &[
    ("GET /session", READERS),
    ("GET /overview", READERS),
    ("GET /history", READERS),
    ("GET /volume-types", READERS),
    ("GET /volumes", READERS),
    ("GET /volumes/{id}", READERS),
    ("GET /volumes/{id}/history", READERS),
    ("GET /volumes/{id}/tree", READERS),
    ("GET /jobs", READERS),
    ("GET /backups", READERS),
    ("POST /volumes", WRITERS),
    ("DELETE /volumes/{id}", WRITERS),
    ("POST /volumes/{id}/extend", WRITERS),
    ("POST /volumes/{id}/snapshots", WRITERS),
    ("DELETE /volumes/{id}/snapshots/{snapshot}", WRITERS),
    ("POST /volumes/{id}/clone", WRITERS),
    ("POST /volumes/{id}/revert", WRITERS),
    ("POST /volumes/{id}/attach", WRITERS),
    ("POST /volumes/{id}/detach", WRITERS),
    ("GET /health", OBSERVERS),
    ("GET /topology", OBSERVERS),
    ("GET /osds/{id}/drain-plan", OBSERVERS),
    ("GET /pools", OBSERVERS),
    ("GET /volumes/{id}/latency", OBSERVERS),
    ("GET /bin", OBSERVERS),
    ("GET /mirrors", OBSERVERS),
    ("GET /mirrors/{id}", OBSERVERS),
    ("GET /mirror-peers", OBSERVERS),
    ("GET /schedules", OBSERVERS),
    ("GET /protection", OBSERVERS),
    ("GET /events", OBSERVERS),
    ("GET /audit", OBSERVERS),
    ("POST /health/mute", ADMINS),
    ("POST /health/unmute", ADMINS),
    ("PUT /osds/{id}/drain", ADMINS),
    ("DELETE /osds/{id}/drain", ADMINS),
    ("PUT /hosts/{name}/maintenance", ADMINS),
    ("DELETE /hosts/{name}/maintenance", ADMINS),
    ("PUT /volumes/{id}/qos", ADMINS),
    ("POST /bin/{id}/restore", ADMINS),
    ("DELETE /bin/{id}", ADMINS),
    ("POST /schedules/{id}/pause", ADMINS),
    ("POST /schedules/{id}/resume", ADMINS),
    ("POST /jobs/{id}/pause", ADMINS),
    ("POST /jobs/{id}/resume", ADMINS),
    ("POST /jobs/{id}/cancel", ADMINS),
];

/// Returns a well-formed request for a route.
fn sample(route: &str, id: &str, snapshot: &str) -> (String, Value) {
    let body = match route.rsplit('/').next().unwrap_or_default() {
        _ if route.starts_with("GET") || route.starts_with("DELETE") => NONE,
        "volumes" => json!({"name": "new", "size": GIB}),
        "extend" => json!({"size": 2 * GIB}),
        "snapshots" => json!({"name": "new"}),
        "clone" => json!({"snapshot": snapshot, "name": "new"}),
        "revert" => json!({"snapshot": snapshot}),
        "mute" => json!({"code": "OSD_DOWN", "seconds": 60}),
        "unmute" => json!({"code": "OSD_DOWN"}),
        "maintenance" => json!({"seconds": 60}),
        "attach" | "qos" | "restore" => json!({}),
        _ => NONE,
    };
    (route.replace("{id}", id).replace("{name}", id).replace("{snapshot}", snapshot), body)
}

#[test]
fn every_route_admits_exactly_its_roles() {
    let site = Site::up(&["--osds", "1"]);
    let mut documented = BTreeSet::new();
    for (path, methods) in site.anonymous().get("/openapi.json")["paths"].as_object().expect("paths") {
        documented
            .extend(methods.as_object().expect("methods").keys().map(|it| format!("{} {path}", it.to_uppercase())));
    }
    let listed = ROUTES.iter().map(|(route, _)| *route).chain(["POST /session", "DELETE /session"]);
    assert_eq!(documented, listed.map(str::to_owned).collect());

    let project = site.project("shop");
    let in_project = ["admin", "manager", "member", "reader", "service"].map(|role| (role, role, Some(&*project)));
    let in_system = ["system_administrator", "security_administrator", "auditor"].map(|role| (role, role, None));
    for (label, role, project) in in_project.into_iter().chain(in_system).chain([("system_member", "member", None)]) {
        let name = format!("a-{label}");
        let user = json!({"id": site.add_user(&name, role, project), "password": PASSWORD});
        let scope = project.map_or(json!({"system": {"all": true}}), |id| json!({"project": {"id": id}}));
        let identity = json!({"methods": ["password"], "password": {"user": user}});
        let mut clients = vec![site.script(json!({"identity": identity, "scope": scope}))];
        if READERS.contains(&label) {
            clients.push(site.anonymous().sign_in(&name));
        } else {
            site.anonymous().refused("POST /session", json!({"user": name, "password": PASSWORD}), "forbidden");
        }
        for client in clients {
            for (route, allowed) in ROUTES {
                let (request, body) = sample(route, "999", "999");
                let reply = client.send(&request, body);
                let expected: &[u16] = match allowed.contains(&label) {
                    false => &[403],
                    true if route.contains('{') => &[404],
                    true => &[200, 201, 204, 409],
                };
                assert!(expected.contains(&reply.status), "{label}: {request}: {} {}", reply.status, reply.body);
            }
            client.ok("DELETE /session", NONE);
        }
    }

    let admin = site.admin();
    for (route, _) in ROUTES {
        let (request, body) = sample(route, "999", "999");
        site.anonymous().refused(&request, body.clone(), "unauthenticated");
        admin.with("X-Auth-Token", "wrong").refused(&request, body.clone(), "unauthenticated");
        if !route.starts_with("GET") {
            admin.without("X-CSRF-Token").refused(&request, body, "csrf");
        }
    }
}

#[test]
fn a_tenant_sees_and_changes_only_its_own_project() {
    let site = Site::up(&["--osds", "1"]);
    let (shop, lab) = (site.project("shop"), site.project("lab"));
    let (owner, other) = (site.user("owner", "member", Some(&shop)), site.user("other", "member", Some(&lab)));
    let auditor = site.user("watcher", "auditor", None);
    let path = owner.create("POST /volumes", json!({"name": "orders", "size": GIB}));
    let (id, snapshot) = (path.trim_start_matches("/volumes/"), owner.snapshot(&path, "monday"));
    site.openstack.expect(0, "POST /v3/backups", &json!({"backup": {"volume_id": owner.get(&path)["api_id"]}}));
    let backups = auditor.until("/backups", |page| page["items"][0]["state"] == "available");
    assert_eq!(backups["items"][0]["volume"], id);
    site.cli(&format!("volume label {id} note=private"));
    site.cli(&format!("snapshot create {id}@private"));
    site.cli(&format!("volume clone {id}@{snapshot} private"));
    site.cli("snapshot create private@private");
    site.cli("volume create zeroed --size 256MiB --provision eager --rate 1MiB --no-wait");
    auditor.until("/jobs", |page| page["total"] == 1);
    owner.ok(&format!("POST {path}/attach"), json!({}));

    for (route, _) in ROUTES.iter().filter(|(route, allowed)| route.contains("{id}") && allowed.contains(&"member")) {
        for (request, body) in [sample(route, id, &snapshot), sample(route, "private", "private")] {
            other.refused(&request, body, "not_found");
        }
    }
    for list in ["/volumes", "/volumes?search=orders", "/backups", "/jobs"] {
        assert_eq!(other.get(list), json!({"items": [], "total": 0}), "{list}");
    }
    let overview = other.get("/overview");
    assert_eq!((&overview["cluster"], &overview["volumes"]), (&NONE, &json!(0)));
    assert!(other.get("/history")["used"].as_array().expect("a column").iter().all(Value::is_null));
    other.refused("POST /volumes", json!({"name": "x", "size": GIB, "project": shop}), "forbidden");

    for page in ["/volumes", &path, &format!("{path}/tree")] {
        assert!(auditor.get(page).to_string().contains("private"), "{page}");
        assert!(!owner.get(page).to_string().contains("private"), "{page}");
    }
    assert_eq!(owner.get("/volumes?search=private")["total"], 0);
    assert_eq!(column(&auditor.get("/volumes?search=note%3Dprivate")["items"], "name"), ["orders"]);
    owner.refused(&format!("DELETE {path}/snapshots/private"), NONE, "not_found");
    owner.refused(&format!("DELETE {path}?retention=60"), NONE, "forbidden");
    owner.refused("GET /volumes?pool=default", NONE, "forbidden");
    assert!(text(&owner.get(&path)["attachments"][0]["connection"]["uri"]).ends_with(id));
    assert_eq!(column(&auditor.get(&path)["attachments"], "connection"), [NONE]);
}
