//! The refusals of the routes for users, projects and roles. The browser tests follow the manual through the rest.

use super::client::{GIB, NONE, PASSWORD, Site, text};
use serde_json::json;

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
