//! The volume API as clients see it, by hand: one request on a connection of its own.

use crate::Cluster;
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Longer than the API waits for the metadata service.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Status line and headers, and the body. `head`: `GET /PATH`; `headers`: a line for each.
pub fn ask(address: &str, head: &str, headers: &str, body: &str) -> io::Result<(String, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let length = body.len();
    write!(
        stream,
        "{head} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((head.to_owned(), body.to_owned()))
}

/// As `openrc` says, for the project of the first administrator.
pub fn sign_in(cluster: &Cluster) -> io::Result<(String, String)> {
    let openrc = cluster.read("openrc");
    let value = |name: &str| {
        let line = openrc.lines().find_map(|line| line.strip_prefix(&format!("export {name}=")));
        line.unwrap_or_else(|| panic!("no {name}")).to_owned()
    };
    let url = value("OS_AUTH_URL");
    let (address, path) = url.strip_prefix("http://").and_then(|rest| rest.split_once('/')).expect("a URL");
    let user = format!(r#"{{"name":"admin","domain":{{"id":"default"}},"password":"{}"}}"#, value("OS_PASSWORD"));
    let identity = format!(r#"{{"methods":["password"],"password":{{"user":{user}}}}}"#);
    let scope = r#"{"project":{"name":"admin","domain":{"id":"default"}}}"#;
    let body = format!(r#"{{"auth":{{"identity":{identity},"scope":{scope}}}}}"#);
    ask(address, &format!("POST /{path}/auth/tokens"), "", &body)
}

/// A project at several instances of the API.
#[derive(Clone, Debug)]
pub struct Project {
    /// `HOST:PORT` of each.
    pub instances: Vec<String>,
    token: String,
    pub id: String,
}

impl Project {
    /// At the instance of `ashlar up`.
    pub fn of(cluster: &Cluster) -> Project {
        let file = cluster.read_toml("cluster.toml");
        Project::open(cluster, vec![file["api"]["address"].as_str().expect("an address").to_owned()])
    }

    pub fn open(cluster: &Cluster, instances: Vec<String>) -> Project {
        let (head, body) = sign_in(cluster).expect("it answers");
        let header =
            |line: &str| Some(line.split_once(": ").filter(|(name, _)| *name == "x-subject-token")?.1.to_owned());
        let token = head.lines().find_map(header).unwrap_or_else(|| panic!("no token: {head}"));
        let told: Value = serde_json::from_str(&body).expect("JSON");
        let id = told["token"]["project"]["id"].as_str().unwrap_or_else(|| panic!("no project: {told}")).to_owned();
        Project { instances, token, id }
    }

    /// Code and body. An error: nobody knows whether it has happened.
    pub fn ask(&self, instance: usize, request: &str, body: &Value) -> io::Result<(u16, Value)> {
        let headers = format!(
            "X-Auth-Token: {}\r\nOpenStack-API-Version: volume 3.70\r\nContent-Type: application/json\r\n",
            self.token
        );
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let (head, body) = ask(&self.instances[instance], request, &headers, &text)?;
        let code = head.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
        // Who dies while he answers has not answered.
        let answer = if body.is_empty() { Value::Null } else { serde_json::from_str(&body)? };
        Ok((code, answer))
    }

    /// What must be answered, and not refused.
    pub fn expect(&self, instance: usize, request: &str, body: &Value) -> Value {
        match self.ask(instance, request, body) {
            Ok((200..=299, answer)) => answer,
            other => panic!("{request} {body}: {other:?}"),
        }
    }
}
