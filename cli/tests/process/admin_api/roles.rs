//! Every route with every role, and the isolation of projects.

use super::client::{GIB, NONE, PASSWORD, Site, column};
use super::routes::{ADMINS, AUTHORIZED, PUBLIC, ROUTES, SIGNED_IN, admitted_statuses, sample};
use ashlar_test_kit::text;
use serde_json::{Value, json};
use std::collections::BTreeSet;

#[test]
fn every_route_admits_exactly_its_roles() {
    let site = Site::up(&["--osds", "1"]);
    let mut documented = BTreeSet::new();
    for (path, methods) in site.anonymous().get("/openapi.json")["paths"].as_object().expect("paths") {
        documented
            .extend(methods.as_object().expect("methods").keys().map(|it| format!("{} {path}", it.to_uppercase())));
    }
    let listed = ROUTES.iter().map(|(route, _)| *route).chain(["POST /session", "DELETE /session"]);
    let listed: BTreeSet<String> = listed.chain(PUBLIC.iter().map(|(route, _)| *route)).map(str::to_owned).collect();
    let mut faults: Vec<String> =
        documented.symmetric_difference(&listed).map(|it| format!("{it}: in one list only")).collect();

    let project = site.project("shop");
    let in_project = ["manager", "member", "reader", "service"].map(|role| (role, role, Some(&*project)));
    let in_system =
        ["admin", "system_administrator", "security_administrator", "auditor"].map(|role| (role, role, None));
    let misplaced = [("system_member", "member", None), ("member", "admin", Some(&*project))];
    for (label, role, project) in in_project.into_iter().chain(in_system).chain(misplaced) {
        let name = format!("a-{label}-{role}");
        let user = json!({"id": site.add_user(&name, role, project), "password": PASSWORD});
        let scope = project.map_or(json!({"system": {"all": true}}), |id| json!({"project": {"id": id}}));
        let identity = json!({"methods": ["password"], "password": {"user": user}});
        // Cluster authority must add nothing to a token, or to a user who is no administrator.
        site.authorize(&name);
        let mut clients = vec![(site.script(json!({"identity": identity, "scope": scope})), false)];
        if SIGNED_IN.contains(&label) {
            clients.push((site.anonymous().sign_in(&name), ADMINS.contains(&label)));
        } else {
            site.anonymous().refused("POST /session", json!({"user": name, "password": PASSWORD}), "forbidden");
        }
        for (client, has_ticket) in clients {
            for (route, allowed) in ROUTES {
                let (request, body) = sample(route, "999", "999");
                let reply = client.send(&request, body);
                let is_admitted = allowed.contains(&label) || (has_ticket && *allowed == AUTHORIZED);
                let expected: &[u16] = if is_admitted { admitted_statuses(route) } else { &[403] };
                if !expected.contains(&reply.status) {
                    faults.push(format!("{label}: {request}: {} {}", reply.status, reply.body));
                }
            }
            for (route, status) in PUBLIC {
                let (request, body) = sample(route, "999", "999");
                for caller in [&client, &site.anonymous()] {
                    assert_eq!(caller.send(&request, body.clone()).status, *status, "{label}: {request}");
                }
            }
            client.ok("DELETE /session", NONE);
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));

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

    let backup = text(&backups["items"][0]["id"]);
    owner.refused(&format!("POST /backups/{backup}/restore"), json!({"overwrite": "private"}), "not_found");
    for (route, _) in ROUTES.iter().filter(|(route, allowed)| route.contains("{id}") && allowed.contains(&"member")) {
        let id = if route.contains(" /backups/") { backup } else { id };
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
