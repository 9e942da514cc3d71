//! The refusals of the routes for users, projects and roles. The browser tests follow the manual through the rest.

use super::client::{GIB, NONE, PASSWORD, Site};
use crate::levels::stored_at;
use crate::support::advice;
use ashlar_test_kit::text;
use ashlar_types::Level;
use serde_json::json;
use std::time::Duration;

/// The cluster is plaintext, so this also shows that its administrators need no ticket.
#[test]
fn bad_input_and_lockouts_are_refused() {
    let site = Site::up(&["--osds", "1", "--plaintext"]);
    let (admin, security) = (site.user("boss", "admin", None), site.user("guard", "security_administrator", None));
    assert_eq!(admin.get("/session")["missing_authority"], NONE);
    let find = |name: &str| admin.get(&format!("/users?search={name}"))["items"][0].clone();
    let path = |name: &str| format!("/users/{}", text(&find(name)["id"]));
    let project = security.ok("POST /projects", json!({"name": "shop"}))["id"].clone();
    security.refused("POST /projects", json!({"name": "shop"}), "conflict");

    let user =
        |name, password, role| json!({"name": name, "password": password, "grant": {"role": role, "project": project}});
    security.refused("POST /users", user(" ", PASSWORD, "member"), "invalid");
    security.refused("POST /users", user("ann", "short", "member"), "invalid");
    security.refused("POST /users", user("ann", PASSWORD, "unknown"), "not_found");
    security.refused("POST /users", user("ann", PASSWORD, "admin"), "forbidden");
    security.refused("POST /users", user("boss", PASSWORD, "member"), "conflict");
    security.refused(&format!("PUT {}/password", path("boss")), json!({"password": PASSWORD}), "forbidden");
    security.ok("POST /users", user("ann", PASSWORD, "member"));
    security.refused(&format!("POST {}/roles", path("ann")), json!({"role": "auditor"}), "conflict");
    assert!(!admin.get("/users").to_string().contains("argon2"));

    let member = site.anonymous().sign_in("ann");
    member.refused("PUT /session/password", json!({"current": "wrong", "password": PASSWORD}), "invalid");
    member.create("POST /volumes", json!({"name": "orders", "size": GIB}));
    admin.refused(&format!("DELETE /projects/{}", text(&project)), NONE, "conflict");

    admin.ok(&format!("DELETE {}", path("admin")), NONE);
    admin.refused(&format!("DELETE {}", path("boss")), NONE, "conflict");
    admin.refused(&format!("PUT {}/enabled", path("boss")), json!({"enabled": false}), "conflict");
    admin.refused(&format!("DELETE /role-assignments/{}", text(&find("boss")["roles"][0]["id"])), NONE, "conflict");
}

#[test]
fn admins_of_projects_keep_their_power_at_level_8_until_the_operator_decides() {
    let site = Site::up_in(stored_at(Level::SEVEN), &["--osds", "1"]);
    let project = site.project("shop");
    let [driver, tenant] = ["driver", "tenant"].map(|name| site.add_user(name, "admin", Some(&project)));
    let role_of = |name: &str| site.anonymous().sign_in(name).get("/session")["role"].clone();
    assert_eq!(role_of("tenant"), "admin");

    site.cluster.wait_until_ok("the level is not raised", Duration::from_secs(60), &["upgrade", "finish"]);
    site.add_user("later", "admin", Some(&project));
    assert_eq!(["driver", "tenant", "later"].map(role_of), ["admin", "admin", "member"]);
    let admin = site.openstack.expect(0, "GET /identity/v3/roles?name=admin", &NONE)["roles"][0]["id"].clone();
    for (user, verb, method) in [(driver, "add", "PUT"), (tenant, "remove", "DELETE")] {
        let problem = advice::problem(&site.cluster, "ADMIN_UNCONFIRMED", &user);
        let advised = format!("`openstack role {verb} admin --system all --user {user}`");
        assert!(text(&problem["what_to_do"]).contains(&advised), "{problem}");
        site.openstack.expect(0, &format!("{method} /identity/v3/system/users/{user}/roles/{}", text(&admin)), &NONE);
        advice::wait_until_gone(&site.cluster, &problem);
    }
    assert_eq!(["driver", "tenant"].map(role_of), ["admin", "member"]);
}
