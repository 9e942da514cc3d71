//! The identity service as Keystone's clients use it, and whether its tokens end when they should.

use crate::support::site::Site;
use serde_json::{Value, json};

#[tokio::test]
async fn a_token_opens_the_volume_api_and_names_its_place_in_the_catalog() {
    let site = Site::new().await;
    let (_, project) = site.user(&site.admin().await, "u").await;
    let answer =
        site.sign_in("u", "secret", json!({ "project": { "name": "u", "domain": { "name": "Default" } } })).await;
    assert_eq!(answer.code, 201, "{}", answer.body);
    let catalog = answer.body["token"]["catalog"].as_array().expect("a catalog");
    let volumes = catalog.iter().find(|one| one["type"] == "volumev3").expect("volumes");
    assert_eq!(volumes["endpoints"][0]["url"], format!("http://api:8776/v3/{project}"));
    let token = answer.token.expect("a token");
    site.expect(202, &token, &format!("POST /v3/{project}/volumes"), json!({ "volume": { "size": 1 } })).await;
    // Any instance knows it.
    let other = Site::on(site.cluster.clone()).await;
    let volumes = other.expect(200, &token, "GET /v3/volumes", Value::Null).await;
    assert_eq!(volumes["volumes"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn a_token_ends_with_what_it_stands_for() {
    let site = Site::new().await;
    let admin = site.admin().await;
    let role = site.role(&admin, "member").await;
    let user = |enabled: bool| json!({ "user": { "enabled": enabled } });
    let cases = ["password", "disabled", "role", "project", "revoked", "deleted"];
    for case in cases {
        let (id, project) = site.user(&admin, case).await;
        let token = site.sign_in(case, "secret", Value::Null).await.token.expect("signed in");
        site.expect(200, &token, "GET /v3/volumes", Value::Null).await;
        match case {
            "password" => {
                let body = json!({ "user": { "original_password": "secret", "password": "other" } });
                site.expect(204, "", &format!("POST /users/{id}/password"), body).await
            }
            "disabled" => {
                site.expect(200, &admin, &format!("PATCH /users/{id}"), user(false)).await;
                // His tokens don't come back with him.
                site.expect(200, &admin, &format!("PATCH /users/{id}"), user(true)).await
            }
            "role" => {
                let path = format!("DELETE /projects/{project}/users/{id}/roles/{role}");
                site.expect(204, &admin, &path, Value::Null).await
            }
            "project" => site.expect(204, &admin, &format!("DELETE /projects/{project}"), Value::Null).await,
            "revoked" => site.send(&token, Some(&token), "DELETE /auth/tokens", Value::Null).await.body,
            _ => site.expect(204, &admin, &format!("DELETE /users/{id}"), Value::Null).await,
        };
        site.expect(401, &token, "GET /v3/volumes", Value::Null).await;
        assert_eq!(site.send(&admin, Some(&token), "GET /auth/tokens", Value::Null).await.code, 404, "{case}");
    }
}

#[tokio::test]
async fn wrong_passwords_lock_a_user_for_all_instances() {
    let site = Site::new().await;
    let (id, _) = site.user(&site.admin().await, "u").await;
    for _ in 0..10 {
        assert_eq!(site.sign_in("u", "wrong", Value::Null).await.code, 401);
    }
    assert_eq!(site.sign_in("u", "secret", Value::Null).await.code, 401);
    let other = Site::on(site.cluster.clone()).await;
    assert_eq!(other.sign_in("u", "secret", Value::Null).await.code, 401);
    assert_eq!(site.sign_in("nobody", "secret", Value::Null).await.code, 401);
    let admin = site.admin().await;
    // Once more enabled, he is unlocked.
    site.expect(200, &admin, &format!("PATCH /users/{id}"), json!({ "user": { "enabled": true } })).await;
    assert_eq!(site.sign_in("u", "secret", Value::Null).await.code, 201);
}

#[tokio::test]
async fn an_application_credential_reaches_no_further_than_its_project_and_roles() {
    let site = Site::new().await;
    let (user, project) = site.user(&site.admin().await, "u").await;
    let token = site.sign_in("u", "secret", Value::Null).await.token.expect("signed in");
    let path = format!("POST /users/{user}/application_credentials");
    let asked =
        |name: &str, role: &str| json!({ "application_credential": { "name": name, "roles": [{ "name": role }] } });
    site.expect(400, &token, &path, asked("more", "admin")).await;
    let made = site.expect(201, &token, &path, asked("c", "member")).await["application_credential"].clone();
    let by = json!({ "id": made["id"], "secret": made["secret"] });
    let identity = json!({ "methods": ["application_credential"], "application_credential": by });
    let signed_in = site.send("", None, "POST /auth/tokens", json!({ "auth": { "identity": identity } })).await;
    assert_eq!(signed_in.body["token"]["project"]["id"], project, "{}", signed_in.body);
    let limited = signed_in.token.expect("signed in");
    site.expect(200, &limited, "GET /v3/volumes", Value::Null).await;
    site.expect(403, &limited, &path, asked("d", "member")).await;
    let identity = json!({ "methods": ["token"], "token": { "id": limited } });
    let unscoped = json!({ "auth": { "identity": identity, "scope": "unscoped" } });
    assert_eq!(site.send("", None, "POST /auth/tokens", unscoped).await.code, 401);
    let one = format!("DELETE /users/{user}/application_credentials/{}", made["id"].as_str().expect("an id"));
    site.expect(204, &token, &one, Value::Null).await;
    site.expect(401, &limited, "GET /v3/volumes", Value::Null).await;
}

#[tokio::test]
async fn only_administrators_change_who_may_do_what() {
    let site = Site::new().await;
    let admin = site.admin().await;
    let (user, project) = site.user(&admin, "u").await;
    let role = site.role(&admin, "admin").await;
    let token = site.sign_in("u", "secret", Value::Null).await.token.expect("signed in");
    let grant = format!("PUT /projects/{project}/users/{user}/roles/{role}");
    for (what, body) in [
        (grant.as_str(), Value::Null),
        ("POST /users", json!({ "user": { "name": "x" } })),
        ("GET /users", Value::Null),
        ("GET /role_assignments", Value::Null),
        (&format!("PATCH /users/{user}"), json!({ "user": { "name": "x" } })),
    ] {
        site.expect(403, &token, what, body).await;
    }
    let own = site.expect(200, &token, &format!("GET /users/{user}"), Value::Null).await;
    assert_eq!(own["user"]["name"], "u");
    let projects = site.expect(200, &token, "GET /auth/projects", Value::Null).await;
    assert_eq!(projects["projects"][0]["id"], project);
    site.expect(409, &admin, "POST /users", json!({ "user": { "name": "u" } })).await;
    // A domain's administrator is none of the volumes'.
    site.expect(204, &admin, &format!("PUT /domains/default/users/{user}/roles/{role}"), Value::Null).await;
    let domain = site.sign_in("u", "secret", json!({ "domain": { "id": "default" } })).await.token.expect("signed in");
    site.expect(403, &domain, "GET /v3/volumes", Value::Null).await;
    site.expect(403, &domain, "GET /users", Value::Null).await;
}

#[tokio::test]
async fn endpoints_are_in_regions_that_clients_name() {
    let site = Site::new().await;
    let admin = site.admin().await;
    site.expect(200, &admin, "GET /regions/RegionOne", Value::Null).await;
    let north = json!({ "region": { "id": "north" } });
    site.expect(201, &admin, "POST /regions", north.clone()).await;
    site.expect(409, &admin, "POST /regions", north).await;
    site.expect(400, &admin, "POST /regions", json!({ "region": { "id": "a/b" } })).await;
    let service = site.expect(201, &admin, "POST /services", json!({ "service": { "type": "image" } })).await;
    let id = &service["service"]["id"];
    let endpoint = json!({ "service_id": id, "interface": "public", "url": "http://image", "region_id": "north" });
    site.expect(201, &admin, "POST /endpoints", json!({ "endpoint": endpoint })).await;
    site.expect(403, &admin, "DELETE /regions/north", Value::Null).await;
    site.expect(204, &admin, &format!("DELETE /services/{}", id.as_str().expect("an id")), Value::Null).await;
    site.expect(204, &admin, "DELETE /regions/north", Value::Null).await;
    let left = site.expect(200, &admin, "GET /regions", Value::Null).await;
    assert_eq!(left["regions"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn malformed_requests_are_refused() {
    let site = Site::new().await;
    let admin = site.admin().await;
    for body in [json!({}), json!({ "auth": 1 }), json!({ "auth": { "identity": { "methods": ["password"] } } })] {
        site.expect(400, "", "POST /auth/tokens", body).await;
    }
    site.expect(400, &admin, "POST /users", json!({ "user": { "name": 5 } })).await;
    site.expect(400, &admin, "POST /projects", json!({ "project": { "name": "" } })).await;
    site.expect(404, &admin, "GET /users/nobody", Value::Null).await;
    site.expect(404, &admin, "GET /groups", Value::Null).await;
    site.expect(401, "a.b.c", "GET /v3/volumes", Value::Null).await;
}

#[tokio::test]
async fn the_built_in_identity_stores_and_enforces_access_rules() {
    let site = Site::new().await;
    let admin = site.admin().await;
    let (user, _) = site.user(&admin, "u").await;
    let token = site.sign_in("u", "secret", Value::Null).await.token.expect("signed in");
    let create = format!("POST /users/{user}/application_credentials");
    let rules = |method: &str| json!([{ "service": "block-storage", "method": method, "path": "/v3/volumes/**" }]);
    let body = |rules: Value| json!({ "application_credential": { "name": "c", "access_rules": rules } });
    site.expect(400, &token, &create, body(rules("get"))).await;
    let made = site.expect(201, &token, &create, body(rules("GET"))).await["application_credential"].clone();
    assert_eq!(made["access_rules"], rules("GET"));

    let by = json!({ "id": made["id"], "secret": made["secret"] });
    let identity = json!({ "methods": ["application_credential"], "application_credential": by });
    let signed_in = site.send("", None, "POST /auth/tokens", json!({ "auth": { "identity": identity } })).await;
    assert_eq!(signed_in.body["token"]["application_credential"]["access_rules"], rules("GET"));
    let limited = signed_in.token.expect("signed in");
    site.expect(200, &limited, "GET /v3/volumes/detail", Value::Null).await;
    site.expect(401, &limited, "POST /v3/volumes", json!({ "volume": { "size": 1 } })).await;
    site.expect(401, &limited, &format!("GET /users/{user}"), Value::Null).await;

    // Another service learns of the token only if it promises to enforce the rules.
    assert_eq!(site.send(&admin, Some(&limited), "GET /auth/tokens", Value::Null).await.code, 404);
    let request = axum::http::Request::get("/identity/v3/auth/tokens").header("x-auth-token", &admin);
    let request = request.header("x-subject-token", &limited).header("openstack-identity-access-rules", "1");
    let request = request.body(axum::body::Body::empty()).expect("a request");
    let response = tower::ServiceExt::oneshot(site.routes.clone(), request).await.expect("the router never fails");
    assert_eq!(response.status().as_u16(), 200);
}

/// Returns the names of the token's roles, and whether it reaches the users and the volumes of other projects.
async fn power(site: &Site, token: &str) -> (Vec<String>, bool) {
    let shown = site.send(token, Some(token), "GET /auth/tokens", Value::Null).await.body;
    let roles = shown["token"]["roles"].as_array().expect("roles").iter();
    let volumes = site.expect(200, token, "GET /v3/volumes?all_tenants=1", Value::Null).await;
    let sees_others = volumes["volumes"].as_array().expect("a list").iter().any(|it| it["name"] == "private");
    assert_eq!(site.send(token, None, "GET /users", Value::Null).await.code, if sees_others { 200 } else { 403 });
    (roles.map(|role| role["name"].as_str().expect("a name").to_owned()).collect(), sees_others)
}

/// Returns the first administrator's token, and the path of the grant for the system and the token of `u`, whose only
/// role is `admin` in a project.
async fn project_admin(site: &Site) -> (String, String, String) {
    let admin = site.admin().await;
    site.expect(202, &admin, "POST /v3/volumes", json!({ "volume": { "size": 1, "name": "private" } })).await;
    let ((user, project), role) = (site.user(&admin, "u").await, site.role(&admin, "admin").await);
    let (roles, member) = (format!("/projects/{project}/users/{user}/roles"), site.role(&admin, "member").await);
    site.expect(204, &admin, &format!("PUT {roles}/{role}"), Value::Null).await;
    site.expect(204, &admin, &format!("DELETE {roles}/{member}"), Value::Null).await;
    let token = site.sign_in("u", "secret", Value::Null).await.token.expect("signed in");
    (admin, format!("/system/users/{user}/roles/{role}"), token)
}

#[tokio::test]
async fn admin_in_a_project_is_a_member_without_the_grant_for_the_system() {
    let site = Site::new().await;
    let (admin, system, token) = project_admin(&site).await;
    let (member, administrator) = ((vec!["member".to_owned()], false), (vec!["admin".to_owned()], true));
    assert_eq!(power(&site, &token).await, member);
    site.expect(202, &token, "POST /v3/volumes", json!({ "volume": { "size": 1 } })).await;
    site.expect(403, &token, &format!("PUT {system}"), Value::Null).await;
    let first = site.expect(200, &admin, "GET /users?name=admin", Value::Null).await;
    let last_administrator = format!("DELETE /users/{}", first["users"][0]["id"].as_str().expect("an id"));
    site.expect(409, &admin, &last_administrator, Value::Null).await;

    let program = async |name: &str| {
        let path = format!("POST {}/application_credentials", &system["/system".len()..system.find("/roles").unwrap()]);
        let made = site.expect(201, &token, &path, json!({ "application_credential": { "name": name } })).await;
        let identity =
            json!({ "methods": ["application_credential"], "application_credential": made["application_credential"] });
        site.send("", None, "POST /auth/tokens", json!({ "auth": { "identity": identity } })).await.token.unwrap()
    };
    let of_member = program("early").await;
    site.expect(204, &admin, &format!("PUT {system}"), Value::Null).await;
    let of_administrator = program("late").await;
    for (token, expected) in [(&token, &administrator), (&of_administrator, &administrator), (&of_member, &member)] {
        assert_eq!(&power(&site, token).await, expected);
    }
    site.expect(204, &admin, &format!("DELETE {system}"), Value::Null).await;
    for token in [&token, &of_administrator, &of_member] {
        assert_eq!(power(&site, token).await, member);
    }
}
