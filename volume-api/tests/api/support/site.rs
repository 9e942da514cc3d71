//! The API with the identity service that is built in, and its first administrator.

use super::TestCluster;
use ashlar_volume_api::http::{Api, app, identity_routes, whole};
use ashlar_volume_api::service::{Identity, Service};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use serde_json::{Value, json};
use std::sync::Arc;
use tower::ServiceExt;

/// One instance and its cluster.
pub struct Site {
    pub cluster: Arc<TestCluster>,
    pub identity: Arc<Identity>,
    pub routes: Router,
}

pub struct Answer {
    pub code: u16,
    pub token: Option<String>,
    pub body: Value,
}

impl Site {
    pub async fn new() -> Site {
        Site::on(Arc::new(TestCluster::new())).await
    }

    /// Another instance on the same cluster.
    pub async fn on(cluster: Arc<TestCluster>) -> Site {
        let service = Service::new(cluster.clone());
        let identity = Arc::new(Identity::new(service.clone(), "http://api/identity/v3".into()));
        if !identity.has_begun().await.expect("the cluster answers") {
            identity.begin("first").await.expect("begun");
        }
        let api = Api {
            service,
            authenticate: identity.clone(),
            gateway: String::new(),
            iscsi_chap: false,
            public_endpoint: None,
        };
        let routes = whole(app(api), Some(identity_routes(identity.clone(), None)), &ashlar_types::ClusterId(1));
        Site { cluster, identity, routes }
    }

    pub async fn send(&self, token: &str, subject: Option<&str>, what: &str, body: Value) -> Answer {
        let (method, path) = what.split_once(' ').expect("method and path");
        let path = if path.starts_with("/v3") { path.to_owned() } else { format!("/identity/v3{path}") };
        let mut request = Request::builder().method(method).uri(path).header("host", "api:8776");
        if !token.is_empty() {
            request = request.header("x-auth-token", token);
        }
        if let Some(subject) = subject {
            request = request.header("x-subject-token", subject);
        }
        let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
        let request = request.header("content-type", "application/json").body(body).expect("a request");
        let response = self.routes.clone().oneshot(request).await.expect("never fails");
        let token = response.headers().get("x-subject-token").map(|value| value.to_str().expect("text").to_owned());
        let code = response.status().as_u16();
        let bytes = to_bytes(response.into_body(), usize::MAX).await.expect("a whole body");
        Answer { code, token, body: serde_json::from_slice(&bytes).unwrap_or(Value::Null) }
    }

    pub async fn expect(&self, code: u16, token: &str, what: &str, body: Value) -> Value {
        let answer = self.send(token, None, what, body).await;
        assert_eq!(answer.code, code, "{what}: {}", answer.body);
        answer.body
    }

    pub async fn sign_in(&self, name: &str, password: &str, scope: Value) -> Answer {
        let user = json!({ "name": name, "domain": { "id": "default" }, "password": password });
        let mut auth = json!({ "identity": { "methods": ["password"], "password": { "user": user } } });
        if !scope.is_null() {
            auth["scope"] = scope;
        }
        self.send("", None, "POST /auth/tokens", json!({ "auth": auth })).await
    }

    pub async fn admin(&self) -> String {
        self.sign_in("admin", "first", Value::Null).await.token.expect("signed in")
    }

    /// A user with the role `member` in a new project of the same name. Returns the ids of user and project.
    pub async fn user(&self, admin: &str, name: &str) -> (String, String) {
        let id = |body: &Value, kind: &str| body[kind]["id"].as_str().expect("an id").to_owned();
        let project = self.expect(201, admin, "POST /projects", json!({ "project": { "name": name } })).await;
        let project = id(&project, "project");
        let user =
            json!({ "user": { "name": name, "password": "secret", "default_project_id": project, "email": "a@b" } });
        let user = self.expect(201, admin, "POST /users", user).await;
        assert_eq!((&user["user"]["email"], &user["user"]["password"]), (&json!("a@b"), &Value::Null));
        let user = id(&user, "user");
        let role = self.role(admin, "member").await;
        self.expect(204, admin, &format!("PUT /projects/{project}/users/{user}/roles/{role}"), Value::Null).await;
        (user, project)
    }

    pub async fn role(&self, admin: &str, name: &str) -> String {
        let roles = self.expect(200, admin, &format!("GET /roles?name={name}"), Value::Null).await;
        assert_eq!(roles["roles"].as_array().map(Vec::len), Some(1));
        roles["roles"][0]["id"].as_str().expect("an id").to_owned()
    }
}
