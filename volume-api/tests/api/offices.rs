//! The three offices in the built-in identity: who is let in where, and how duties come apart and stay so. What they may do with volumes is in policies.rs.

use crate::support::site::Site;
use serde_json::{Value, json};

const OFFICES: [&str; 3] = ["system_administrator", "security_administrator", "auditor"];

impl Site {
    /// A user without a role. Returns his id.
    async fn person(&self, token: &str, name: &str) -> String {
        let user = json!({ "user": { "name": name, "password": "secret" } });
        let made = self.expect(201, token, "POST /users", user).await;
        made["user"]["id"].as_str().expect("an id").to_owned()
    }

    async fn for_system(&self, name: &str) -> String {
        let answer = self.sign_in(name, "secret", json!({ "system": { "all": true } })).await;
        answer.token.unwrap_or_else(|| panic!("{name}: {}", answer.body))
    }

    /// Each office is held by a user of its name. Returns their ids and tokens.
    async fn offices(&self) -> [(String, String); 3] {
        let admin = self.admin().await;
        let mut held = Vec::new();
        for office in OFFICES {
            let id = self.person(&admin, office).await;
            self.expect(204, &admin, &format!("PUT /system/users/{id}/roles/{office}"), Value::Null).await;
            held.push((id, self.for_system(office).await));
        }
        held.try_into().expect("three")
    }

    /// The same, and nobody has `admin` any more.
    async fn apart(&self) -> [(String, String); 3] {
        let held = self.offices().await;
        let admin = self.admin().await;
        let found = self.expect(200, &admin, "GET /users?name=admin", Value::Null).await;
        let path = format!("DELETE /users/{}", found["users"][0]["id"].as_str().expect("an id"));
        self.expect(204, &admin, &path, Value::Null).await;
        held
    }
}

/// Who may, beside `admin`.
const SECURITY: &[&str] = &["security_administrator"];
const LOOK: &[&str] = &["security_administrator", "auditor"];
const LOOK_AT_PROJECTS: &[&str] = &["security_administrator", "auditor", "system_administrator"];

#[tokio::test]
async fn each_request_to_the_identity_lets_in_those_whose_office_it_is() {
    let site = Site::new().await;
    let [system, security, auditor] = site.offices().await;
    let admin = site.admin().await;
    let (user, project) = site.user(&admin, "u").await;
    let member = site.sign_in("u", "secret", Value::Null).await.token.expect("signed in");
    let mut requests = Vec::new();
    for (many, one) in [
        ("users", "user"),
        ("projects", "project"),
        ("domains", "domain"),
        ("roles", "role"),
        ("services", "service"),
        ("endpoints", "endpoint"),
        ("regions", "region"),
    ] {
        let look = if matches!(many, "projects" | "domains") { LOOK_AT_PROJECTS } else { LOOK };
        // Whoever is let in hears that it is wrong, or that there is no such thing.
        let wrong = json!({ one: { "id": "a/b", "name": 1, "enabled": 1 } });
        requests.push((format!("GET /{many}"), Value::Null, look));
        requests.push((format!("GET /{many}/nothing"), Value::Null, look));
        requests.push((format!("POST /{many}"), wrong.clone(), SECURITY));
        requests.push((format!("PATCH /{many}/nothing"), wrong, SECURITY));
        requests.push((format!("DELETE /{many}/nothing"), Value::Null, SECURITY));
    }
    for place in ["system".to_owned(), format!("projects/{project}"), "domains/default".to_owned()] {
        let roles = format!("/{place}/users/{user}/roles");
        requests.push((format!("GET {roles}"), Value::Null, LOOK));
        requests.push((format!("GET {roles}/nothing"), Value::Null, LOOK));
        requests.push((format!("PUT {roles}/nothing"), Value::Null, SECURITY));
        requests.push((format!("DELETE {roles}/nothing"), Value::Null, SECURITY));
    }
    let credentials = format!("/users/{}/application_credentials", system.0);
    requests.push((format!("GET {credentials}"), Value::Null, LOOK));
    requests.push((format!("GET {credentials}/nothing"), Value::Null, LOOK));
    requests.push((format!("DELETE {credentials}/nothing"), Value::Null, SECURITY));
    requests.push(("GET /role_assignments".to_owned(), Value::Null, LOOK));
    requests.push((format!("GET /users/{}/projects", auditor.0), Value::Null, SECURITY));

    let tokens = [
        ("admin", &admin),
        ("member", &member),
        (OFFICES[0], &system.1),
        (OFFICES[1], &security.1),
        (OFFICES[2], &auditor.1),
    ];
    let mut wrong = Vec::new();
    for (what, body, who) in &requests {
        for (name, token) in tokens {
            // What is one's own he may always see.
            if what.contains(&auditor.0) && name == "auditor" || what.contains(&system.0) && name == OFFICES[0] {
                continue;
            }
            let code = site.send(token, None, what, body.clone()).await.code;
            let is_let_in = matches!(code, 200 | 204 | 400 | 404);
            if is_let_in != (name == "admin" || who.contains(&name)) || (!is_let_in && code != 403) {
                wrong.push(format!("{what} as {name}: {code}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn who_holds_an_office_has_nothing_else() {
    let site = Site::new().await;
    let admin = site.admin().await;
    let (member, project) = site.user(&admin, "u").await;
    let id = site.person(&admin, "v").await;
    let office = |user: &str, office: &str| format!("/system/users/{user}/roles/{office}");
    site.expect(409, &admin, &format!("PUT {}", office(&member, "auditor")), Value::Null).await;
    site.expect(400, &admin, &format!("PUT /projects/{project}/users/{id}/roles/auditor"), Value::Null).await;
    site.expect(204, &admin, &format!("PUT {}", office(&id, "auditor")), Value::Null).await;
    site.expect(204, &admin, &format!("PUT {}", office(&id, "auditor")), Value::Null).await;
    site.expect(409, &admin, &format!("PUT {}", office(&id, "system_administrator")), Value::Null).await;
    let role = site.role(&admin, "reader").await;
    site.expect(409, &admin, &format!("PUT /projects/{project}/users/{id}/roles/{role}"), Value::Null).await;
    site.expect(204, &admin, &format!("DELETE {}", office(&id, "auditor")), Value::Null).await;
    site.expect(204, &admin, &format!("PUT {}", office(&id, "system_administrator")), Value::Null).await;
}

#[tokio::test]
async fn the_last_admin_stays_until_each_office_is_filled() {
    let site = Site::new().await;
    let admin = site.admin().await;
    let found = site.expect(200, &admin, "GET /users?name=admin", Value::Null).await;
    let path = format!("/users/{}", found["users"][0]["id"].as_str().expect("an id"));
    let disable = json!({ "user": { "enabled": false } });
    for office in OFFICES {
        site.expect(409, &admin, &format!("DELETE {path}"), Value::Null).await;
        site.expect(409, &admin, &format!("PATCH {path}"), disable.clone()).await;
        site.expect(409, &admin, "PATCH /domains/default", json!({ "domain": { "enabled": false } })).await;
        let id = site.person(&admin, office).await;
        site.expect(204, &admin, &format!("PUT /system/users/{id}/roles/{office}"), Value::Null).await;
    }
    site.expect(204, &admin, &format!("DELETE {path}"), Value::Null).await;
    site.expect(401, &admin, "GET /users", Value::Null).await;
}

#[tokio::test]
async fn once_apart_nobody_gets_more_power_through_the_api() {
    let site = Site::new().await;
    let [system, security, auditor] = site.apart().await;
    let token = &security.1;
    let admin = site.role(token, "admin").await;
    let friend = site.person(token, "friend").await;
    let role = json!({ "role": { "name": "mine" } });
    let mine = site.expect(201, token, "POST /roles", role.clone()).await["role"]["id"].clone();
    let mine = mine.as_str().expect("an id");
    let password = json!({ "user": { "password": "known" } });
    for (code, what, body) in [
        (403, format!("PUT /system/users/{friend}/roles/{admin}"), Value::Null),
        (403, format!("PUT /domains/default/users/{friend}/roles/{admin}"), Value::Null),
        (403, format!("PUT /system/users/{}/roles/{mine}", security.0), Value::Null),
        (403, format!("DELETE /system/users/{}/roles/security_administrator", security.0), Value::Null),
        (403, format!("DELETE /users/{}", security.0), Value::Null),
        (403, format!("PATCH /users/{}", system.0), password.clone()),
        (403, format!("PATCH /roles/{admin}"), role.clone()),
        (403, format!("DELETE /roles/{admin}"), Value::Null),
        (403, "PATCH /roles/auditor".to_owned(), role),
        (403, "DELETE /roles/auditor".to_owned(), Value::Null),
        (409, "POST /roles".to_owned(), json!({ "role": { "name": "Admin" } })),
        (409, format!("PATCH /roles/{mine}"), json!({ "role": { "name": "admin" } })),
        (409, format!("DELETE /users/{}", auditor.0), Value::Null),
        (409, format!("PATCH /users/{}", system.0), json!({ "user": { "enabled": false } })),
        (409, format!("DELETE /system/users/{}/roles/auditor", auditor.0), Value::Null),
    ] {
        site.expect(code, token, &what, body).await;
    }
    // Who fills an office may change as long as somebody does.
    site.expect(204, token, &format!("PUT /system/users/{friend}/roles/auditor"), Value::Null).await;
    site.expect(403, token, &format!("PATCH /users/{friend}"), password).await;
    site.expect(204, token, &format!("DELETE /users/{}", auditor.0), Value::Null).await;
    site.expect(401, &auditor.1, "GET /users", Value::Null).await;
}

#[tokio::test]
async fn the_system_administrator_works_in_the_project_that_he_names() {
    let site = Site::new().await;
    let [system, security, auditor] = site.apart().await;
    let (_, project) = site.user(&security.1, "u").await;
    let volume = json!({ "volume": { "size": 1 } });
    site.expect(400, &system.1, "POST /v3/volumes", volume.clone()).await;
    site.expect(202, &system.1, &format!("POST /v3/{project}/volumes"), volume.clone()).await;
    site.expect(403, &security.1, &format!("POST /v3/{project}/volumes"), volume.clone()).await;
    site.expect(403, &auditor.1, &format!("POST /v3/{project}/volumes"), volume).await;
    let member = site.sign_in("u", "secret", Value::Null).await.token.expect("signed in");
    for (token, path) in [(&member, "/v3/volumes"), (&system.1, "/v3/volumes"), (&auditor.1, "/v3/volumes/detail")] {
        let listed = site.expect(200, token, &format!("GET {path}"), Value::Null).await;
        assert_eq!(listed["volumes"].as_array().map(Vec::len), Some(1), "{listed}");
    }
}

#[tokio::test]
async fn who_has_the_machines_can_have_an_admin_again() {
    let site = Site::new().await;
    let [_, security, _] = site.apart().await;
    // Somebody else has taken the name.
    let namesake = site.person(&security.1, "admin").await;
    let (_, project) = site.user(&security.1, "u").await;
    let role = site.role(&security.1, "member").await;
    site.expect(204, &security.1, &format!("PUT /projects/{project}/users/{namesake}/roles/{role}"), Value::Null).await;
    site.identity.restore_admin("again", "host-1").await.expect("restored");
    assert_eq!(site.sign_in("admin", "secret", Value::Null).await.code, 401);
    let admin = site.sign_in("admin", "again", Value::Null).await.token.expect("signed in");
    let shown = site.expect(200, &security.1, &format!("GET /users/{namesake}"), Value::Null).await;
    assert!(shown["user"]["description"].as_str().is_some_and(|text| text.contains("host-1")), "{shown}");
    let roles = site.expect(200, &admin, &format!("GET /role_assignments?user.id={namesake}"), Value::Null).await;
    assert_eq!(roles["role_assignments"].as_array().map(Vec::len), Some(2), "only those of an admin: {roles}");
    // Above the offices again.
    site.expect(403, &security.1, &format!("DELETE /users/{namesake}"), Value::Null).await;
    site.expect(204, &admin, &format!("DELETE /users/{}", security.0), Value::Null).await;
}

/// Rule 2 of docs/openstack/setup.md#separation-of-duties, by what `admin` depends on.
#[tokio::test]
async fn the_security_administrator_gets_at_no_admin_by_his_domain_or_the_catalog() {
    let site = Site::new().await;
    let [_, (_, security), _] = site.offices().await;
    let admin = site.admin().await;
    let service = json!({ "service": { "type": "volumev3" } });
    site.expect(403, &security, "POST /services", service.clone()).await;
    site.expect(403, &security, "PATCH /domains/default", json!({ "domain": { "enabled": false } })).await;
    site.expect(403, &admin, "DELETE /domains/default", Value::Null).await;
    site.expect(201, &admin, "POST /services", service).await;
}
