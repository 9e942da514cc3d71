//! Cookies, tokens, Keystone, and the headers that protect the dashboard.

use super::client::{Client, GIB, NONE, PASSWORD, Site};
use ashlar_test_kit::rest::ask;
use ashlar_test_kit::{Daemons, free_address, text, wait_until};
use serde_json::json;
use std::time::Duration;

#[test]
fn a_session_is_protected_and_ends_with_signing_out() {
    let site = Site::up(&["--osds", "1"]);
    let (admin, anonymous) = (site.admin(), site.anonymous());
    let form = || json!({"user": "operator", "password": PASSWORD});
    let second = anonymous.with("X-Forwarded-Proto", "https").send("POST /session", form());
    assert!(second.header("set-cookie").expect("a cookie").ends_with("HttpOnly; SameSite=Strict; Secure"));
    assert_eq!(second.header("cache-control"), Some("no-store"));
    for key in ["user", "password", "project", "domain"] {
        let mut wrong = form();
        wrong[key] = json!("wrong");
        anonymous.refused("POST /session", wrong, "unauthenticated");
    }
    anonymous.with("Content-Type", "text/plain").refused("POST /session", form(), "invalid");
    anonymous.with("Sec-Fetch-Site", "same-site").refused("POST /session", form(), "csrf");
    admin.with("X-CSRF-Token", text(&second.body["csrf_token"])).refused("DELETE /session", NONE, "csrf");
    assert_eq!(admin.raw("GET /v3/volumes", "").status, 401, "the volume API ignores the cookie");
    assert!(admin.send("DELETE /session", NONE).header("set-cookie").expect("a cookie").contains("Max-Age=0"));
    admin.refused("GET /overview", NONE, "unauthenticated");

    let page = anonymous.raw("GET /dashboard/", "");
    let policy = page.header("content-security-policy").expect("a policy");
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    assert!(text(&page.body).contains("app.js"));
    let cached = anonymous.with("If-None-Match", page.header("etag").expect("a tag"));
    assert_eq!(cached.raw("GET /dashboard/", "").status, 304);
    assert_eq!(anonymous.raw("GET /dashboard", "").header("location"), Some("/dashboard/"));
    let manual = anonymous.raw("GET /manual/", "");
    assert!(manual.header("content-security-policy").is_some_and(|it| it.contains("script-src 'self'; worker-src")));
    assert_eq!(manual.header("x-content-type-options"), Some("nosniff"));
    assert_eq!(anonymous.raw("GET /manual", "").header("location"), Some("/manual/"));
    let versions = anonymous.raw("GET /", "");
    assert_eq!((versions.status, versions.header("content-security-policy")), (300, None));
}

#[test]
fn the_access_rules_of_an_application_credential_apply() {
    let site = Site::up(&["--osds", "1"]);
    let users = site.openstack.expect(0, "GET /identity/v3/users?name=admin", &NONE);
    let request = format!("POST /identity/v3/users/{}/application_credentials", text(&users["users"][0]["id"]));
    let rule = json!({"service": "block-storage", "method": "GET", "path": "/admin/v1/health"});
    let body = json!({"application_credential": {"name": "monitor", "access_rules": [rule]}});
    let created = &site.openstack.expect(0, &request, &body)["application_credential"];
    let proof = json!({"id": created["id"], "secret": created["secret"]});
    let script =
        site.script(json!({"identity": {"methods": ["application_credential"], "application_credential": proof}}));
    assert!(script.get("/health")["problems"].is_array());
    script.refused("POST /volumes", json!({"name": "db", "size": GIB}), "unauthenticated");
}

/// The first instance's identity service speaks Keystone's protocol, and stands in for it.
#[test]
fn users_sign_in_through_keystone() {
    let site = Site::up(&["--osds", "1"]);
    site.add_user("ashlar", "service", Some(&site.project("service")));
    site.add_user("tenant", "member", Some(&site.project("shop")));
    site.add_user("watcher", "auditor", None);
    let (dir, first, address) = (site.cluster.dir(), &site.openstack.instances[0], free_address());
    let (config, password) = (dir.join("second-api.toml"), dir.join("keystone-password"));
    let base = std::fs::read_to_string(dir.join("api/config.toml")).expect("written by up").replace(first, &address);
    let keystone = format!("url = 'http://{first}/identity/v3'\nusername = 'ashlar'\npassword_file = {password:?}");
    std::fs::write(&config, format!("{base}\n[keystone]\n{keystone}\n")).expect("writable");
    std::fs::write(&password, PASSWORD).expect("writable");
    let mut daemons = Daemons::default();
    daemons.start("api", site.cluster.command(&["api", "--config"]).arg(config));
    wait_until("the second API", Duration::from_secs(60), || {
        ask(&address, "GET /healthcheck", "", "").map(drop).map_err(|error| error.to_string())
    });

    let anonymous = Client::new(&address);
    assert_eq!(anonymous.sign_in("watcher").get("/session")["role"], "auditor");
    let elsewhere = anonymous.with("Cookie", site.admin().cookie()).get("/session");
    assert_eq!(elsewhere["missing_authority"], NONE, "every instance accepts a ticket");
    let admin = anonymous.sign_in("operator");
    let session = admin.get("/session");
    assert!(session["missing_authority"].is_null() && session["keystone"].is_string(), "{session}");
    admin.refused("GET /users", NONE, "conflict");
    admin.refused("POST /session/totp/key", NONE, "conflict");
    let form = |password, project| json!({"user": "tenant", "password": password, "project": project});
    anonymous.refused("POST /session", form("wrong", "shop"), "unauthenticated");
    anonymous.refused("POST /session", form(PASSWORD, "service"), "unauthenticated");
    assert_eq!(anonymous.ok("POST /session", form(PASSWORD, "shop"))["user"], "tenant");
    let tenant = anonymous.sign_in("tenant");
    assert_eq!(tenant.get("/session")["project"]["name"], "shop");
    tenant.create("POST /volumes", json!({"name": "orders", "size": GIB}));
    tenant.ok("DELETE /session", NONE);
    tenant.refused("GET /session", NONE, "unauthenticated");

    let (_, recovery) = super::second_factor::enrol(&site.anonymous().sign_in("tenant"), PASSWORD);
    let mut form = form(PASSWORD, "shop");
    anonymous.refused("POST /session", form.clone(), "code_required");
    form["code"] = json!(recovery[0]);
    assert_eq!(anonymous.ok("POST /session", form)["user"], "tenant");
}
