//! One client of the volume API: a connection that stays, and one request at a time on it.

use crate::cluster::Cluster;
use crate::error::BenchError;
use ashlar_http_client::{Connection, read_body};
use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response};
use serde_json::{Value, json};
use std::path::Path;

/// What it takes to ask for something.
#[derive(Clone, Debug)]
pub struct Access {
    /// `HOST:PORT`
    address: String,
    token: String,
    pub project: String,
}

#[derive(Debug)]
pub struct Client {
    access: Access,
    connection: Connection,
}

impl Access {
    pub fn anonymous(address: &str) -> Access {
        Access { address: address.to_owned(), token: String::new(), project: String::new() }
    }

    /// With a token for the project of the cluster's first administrator.
    pub async fn sign_in(cluster: &Cluster) -> Result<Access, BenchError> {
        let mut client = Client::connect(&Access::anonymous(cluster.api())).await?;
        let user = json!({ "name": "admin", "domain": { "id": "default" }, "password": password(cluster.openrc())? });
        let identity = json!({ "methods": ["password"], "password": { "user": user } });
        let scope = json!({ "project": { "name": "admin", "domain": { "id": "default" } } });
        let path = "/identity/v3/auth/tokens";
        let answer = client.send("POST", path, &json!({ "auth": { "identity": identity, "scope": scope } })).await?;
        let token = answer.headers().get("x-subject-token").and_then(|value| value.to_str().ok()).map(str::to_owned);
        let told: Value = parse(path, answer.body())?;
        match (token, told["token"]["project"]["id"].as_str()) {
            (Some(token), Some(project)) => Ok(Access { token, project: project.to_owned(), ..client.access }),
            _ => Err(BenchError::Wrong(format!("no token of a project is in {told}"))),
        }
    }
}

fn password(openrc: &Path) -> Result<String, BenchError> {
    let text = std::fs::read_to_string(openrc).map_err(BenchError::file("read", openrc))?;
    let password = text.lines().find_map(|line| line.strip_prefix("export OS_PASSWORD="));
    password.map(str::to_owned).ok_or_else(|| BenchError::Wrong(format!("{} has no password", openrc.display())))
}

fn parse(path: &str, body: &[u8]) -> Result<Value, BenchError> {
    serde_json::from_slice(body).map_err(|error| BenchError::Wrong(format!("the answer to {path} is no JSON: {error}")))
}

impl Client {
    pub async fn connect(access: &Access) -> Result<Client, BenchError> {
        let connection =
            Connection::open(&access.address).await.map_err(BenchError::file("connect to", &access.address))?;
        Ok(Client { access: access.clone(), connection })
    }

    /// The body of the answer.
    pub async fn get(&mut self, path: &str) -> Result<Bytes, BenchError> {
        Ok(self.send("GET", path, &Value::Null).await?.into_body())
    }

    pub async fn get_json(&mut self, path: &str) -> Result<Value, BenchError> {
        parse(path, &self.get(path).await?)
    }

    pub async fn ask(&mut self, method: &str, path: &str, body: &Value) -> Result<Value, BenchError> {
        parse(path, self.send(method, path, body).await?.body())
    }

    /// The answer, which is no refusal.
    async fn send(&mut self, method: &str, path: &str, body: &Value) -> Result<Response<Bytes>, BenchError> {
        let content = if body.is_null() { String::new() } else { body.to_string() };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(CONTENT_TYPE, "application/json")
            .header("x-auth-token", &self.access.token)
            .body(content)
            .map_err(|error| BenchError::Wrong(format!("{method} {path} is no request: {error}")))?;
        let (head, body) = self.connection.send(request).await.map_err(BenchError::http(path))?.into_parts();
        let body = read_body(body, usize::MAX).await.map_err(BenchError::http(path))?;
        if !head.status.is_success() {
            let said = String::from_utf8_lossy(&body);
            return Err(BenchError::Wrong(format!("{method} {path} was refused with {}: {said}", head.status)));
        }
        Ok(Response::from_parts(head, body))
    }
}
