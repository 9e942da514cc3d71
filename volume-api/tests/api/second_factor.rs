//! Second factors at Keystone's API, and the limits of the users of an OpenID Connect provider.

use crate::support::site::{Answer, Site};
use ashlar_volume_api::core::Time;
use ashlar_volume_api::core::identity::provider::{self, Admission, Mapping, Profile, Settings};
use ashlar_volume_api::core::identity::token::{Claims, signing_key};
use ashlar_volume_api::core::identity::totp::Key;
use ashlar_volume_api::core::identity::{Scope, User};
use ashlar_volume_api::service::Service;
use serde_json::{Value, json};
use std::sync::Arc;

const KEY: Key = Key([7; 20]);

fn code(steps_ahead: i64) -> String {
    KEY.code_at(Time(Service::now().0 + steps_ahead * 30_000_000))
}

impl Site {
    async fn stored_user(&self, id: &str) -> Arc<User> {
        self.identity.service().read(|state| state.get::<User>(id).cloned()).await.expect("read").expect("the user")
    }

    /// Returns the id and the recovery codes of the new user `u`.
    async fn enrolled(&self) -> (String, Vec<String>) {
        let (id, _) = self.user(&self.admin().await, "u").await;
        let recovery = self.identity.enable_totp(self.stored_user(&id).await, "secret".into(), &KEY, &code(0)).await;
        (id, recovery.expect("enabled"))
    }

    async fn with_identity(&self, identity: Value) -> Answer {
        self.send("", None, "POST /auth/tokens", json!({ "auth": { "identity": identity } })).await
    }

    async fn with_code(&self, id: &str, code: &str) -> Answer {
        let (password, totp) = (json!({ "id": id, "password": "secret" }), json!({ "id": id, "passcode": code }));
        let methods = ["totp", "password"];
        self.with_identity(json!({ "methods": methods, "password": { "user": password }, "totp": { "user": totp } }))
            .await
    }
}

#[tokio::test]
async fn no_route_takes_one_factor_alone() {
    let site = Site::new().await;
    let (id, recovery) = site.enrolled().await;
    let alone = site.sign_in("u", "secret", Value::Null).await;
    assert_eq!((alone.code, alone.token), (401, None));
    assert_eq!(alone.body["required_auth_methods"], json!([["password", "totp"]]));
    assert_eq!(site.sign_in("u", "wrong", Value::Null).await.body["required_auth_methods"], Value::Null);

    let (other, _) = site.user(&site.admin().await, "other").await;
    let password = |id: &str| json!({ "user": { "id": id, "password": "secret" } });
    let totp = |id: &str| json!({ "user": { "id": id, "passcode": code(1) } });
    for identity in [
        json!({ "methods": ["totp"], "totp": totp(&id) }),
        json!({ "methods": ["password"], "password": password(&id), "totp": totp(&id) }),
        json!({ "methods": ["password", "totp"], "password": password(&other), "totp": totp(&id) }),
        json!({ "methods": ["password", "totp"], "password": password(&id), "totp": totp(&other) }),
        json!({ "methods": ["password", "totp"], "password": password(&other), "totp": totp(&other) }),
    ] {
        assert_eq!(site.with_identity(identity.clone()).await.code, 401, "{identity}");
    }

    let signed_in = site.with_code(&id, &recovery[0]).await;
    assert_eq!(signed_in.body["token"]["methods"], json!(["password", "totp"]));
    let token = signed_in.token.expect("signed in");
    let create = format!("POST /users/{id}/application_credentials");
    let made = site.expect(201, &token, &create, json!({ "application_credential": { "name": "c" } })).await;
    let by = json!({ "id": made["application_credential"]["id"], "secret": made["application_credential"]["secret"] });
    let program =
        site.with_identity(json!({ "methods": ["application_credential"], "application_credential": by })).await;

    let change = format!("POST /users/{id}/password");
    let body = json!({ "user": { "original_password": "secret", "password": "secret" } });
    for token in [String::new(), site.admin().await, program.token.expect("credentials keep working")] {
        site.expect(403, &token, &change, body.clone()).await;
    }
    site.expect(204, &token, &change, body).await;
    assert_eq!(site.sign_in("u", "secret", Value::Null).await.code, 401, "a new password keeps the factor");
}

#[tokio::test]
async fn instances_share_the_used_codes_and_the_count_of_wrong_ones() {
    let site = Site::new().await;
    let (id, recovery) = site.enrolled().await;
    let other = Site::on(site.cluster.clone()).await;
    let (next, wrong) = (code(1), "wrong");
    let (one, two) = tokio::join!(site.with_code(&id, &next), other.with_code(&id, &next));
    assert_eq!((one.code.min(two.code), one.code.max(two.code)), (201, 401));
    for instance in [&site, &other, &site, &other] {
        assert_eq!(instance.with_code(&id, wrong).await.code, 401);
    }
    for instance in [&site, &other] {
        assert_eq!(instance.with_code(&id, wrong).await.code, 429);
    }
    assert_eq!(other.with_code(&id, &recovery[0]).await.code, 201);
    assert_eq!(site.with_code(&id, &recovery[0]).await.code, 401);
}

/// That record decides if the factor's own cannot be unsealed.
#[tokio::test]
async fn the_users_own_record_always_says_locked() {
    let site = Site::new().await;
    let (id, recovery) = site.enrolled().await;
    let admin = site.admin().await;
    let for_ever = async || site.stored_user(&id).await.locked_until == Some(Time(i64::MAX));
    assert!(for_ever().await);
    for (change, code) in [json!({ "enabled": true }), json!({ "password": "secret" })].into_iter().zip(&recovery) {
        for _ in 0..10 {
            site.sign_in("u", "wrong", Value::Null).await;
        }
        assert!(for_ever().await);
        assert_eq!(site.with_code(&id, code).await.code, 401, "wrong passwords still lock the user");
        site.expect(200, &admin, &format!("PATCH /users/{id}"), json!({ "user": change })).await;
        assert!(for_ever().await);
        assert_eq!(site.with_code(&id, code).await.code, 201);
    }
}

#[tokio::test]
async fn a_user_of_the_provider_gets_nothing_that_outlasts_its_account_there() {
    let site = Site::new().await;
    let (admin, service) = (site.admin().await, site.identity.service());
    let ((local, project), role_id) = (site.user(&admin, "u").await, site.role(&admin, "admin").await);
    let settings = Settings {
        issuer: "https://id.example.org".into(),
        client_id: "ashlar".into(),
        client_secret: None,
        authorities: Vec::new(),
        scopes: Vec::new(),
        user_claim: "name".into(),
        groups_claim: "groups".into(),
        label: "ID".into(),
    };
    let mapping = Mapping { group: "ops".into(), role_id: role_id.clone(), scope: Scope::Project(project) };
    let for_system = Mapping { group: "leads".into(), scope: Scope::System, ..mapping.clone() };
    service.change_as_operator(|draft| provider::set(draft, &settings)).await.expect("set");
    service.change_as_operator(|draft| provider::map(draft, &mapping)).await.expect("mapped");
    service.change_as_operator(|draft| provider::map(draft, &for_system)).await.expect("mapped");
    let profile = Profile { subject: local, name: "u".into(), groups: vec!["ops".into()] };
    let admitted = service.change(|draft| provider::admit(draft, &settings.issuer, &profile)).await.expect("decided");
    let Admission::User(id) = admitted.value else { panic!("refused") };
    let token = |method: &str| {
        let claims = Claims {
            user_id: id.clone(),
            scope: mapping.scope.clone(),
            methods: vec![method.into()],
            issued_at: Service::now(),
            expires_at: Time(i64::MAX),
            audit_id: "a".into(),
            application_credential_id: None,
        };
        service.look(|state| signing_key(state, Service::now()).expect("a key").sign(&claims))
    };
    let own = token("openid");
    site.expect(200, &own, "GET /v3/volumes", Value::Null).await;
    site.expect(401, &token("password"), "GET /v3/volumes", Value::Null).await;

    let credential = json!({ "application_credential": { "name": "c" } });
    site.expect(403, &own, &format!("POST /users/{id}/application_credentials"), credential).await;
    site.expect(409, &admin, &format!("PATCH /users/{id}"), json!({ "user": { "password": "secret" } })).await;
    site.expect(409, &admin, "POST /users", json!({ "user": { "name": "ann", "domain_id": "oidc" } })).await;
    site.expect(409, &admin, &format!("PUT /system/users/{id}/roles/{role_id}"), Value::Null).await;
    let first = site.expect(200, &admin, "GET /users?name=admin", Value::Null).await;
    let last_local = format!("DELETE /users/{}", first["users"][0]["id"].as_str().expect("an id"));
    site.expect(403, &own, &last_local, Value::Null).await;
    let lead = Profile { groups: vec!["ops".into(), "leads".into()], ..profile };
    service.change(|draft| provider::admit(draft, &settings.issuer, &lead)).await.expect("decided");
    site.expect(409, &own, &last_local, Value::Null).await;

    service.change_as_operator(provider::remove).await.expect("removed");
    site.expect(401, &own, "GET /v3/volumes", Value::Null).await;
}
