//! Somebody who is signed in to a project, and his requests to the volume API.

use super::TenantError;
use super::http::{Answer, Http};
use super::openrc::Openrc;
use hyper::{Method, StatusCode};
use serde_json::Value;
use std::sync::Mutex;

/// The first in which attached volumes are extended and have snapshots taken without more ado, as on the direct way.
const MICROVERSION: &str = "volume 3.66";
const PAGE_ROWS: usize = 200;

pub struct Session {
    identity: Http,
    credentials: Value,
    api: Http,
    token: Mutex<String>,
    pub project_id: String,
}

impl Session {
    pub async fn open(openrc: &Openrc) -> Result<Session, TenantError> {
        let authorities = openrc.get("OS_CACERT");
        let identity = Http::new(&openrc.identity_url()?, authorities)?;
        let credentials = openrc.sign_in()?;
        let (token, told) = sign_in(&identity, &credentials).await?;
        let api = Http::new(openrc.endpoint(&told["token"]["catalog"])?, authorities)?;
        let project_id = told["token"]["project"]["id"].as_str().unwrap_or_default().to_owned();
        Ok(Session { identity, credentials, api, token: Mutex::new(token), project_id })
    }

    pub async fn get(&self, path: &str) -> Result<Value, TenantError> {
        self.ask(Method::GET, path, &Value::Null).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Result<Value, TenantError> {
        self.ask(Method::POST, path, body).await
    }

    pub async fn delete(&self, path: &str) -> Result<Value, TenantError> {
        self.ask(Method::DELETE, path, &Value::Null).await
    }

    /// All pages, newest first. `filter`: `&KEY=VALUE` for each condition.
    pub async fn rows(&self, kind: &'static str, filter: &str) -> Result<Vec<Value>, TenantError> {
        let (mut rows, mut marker) = (Vec::new(), String::new());
        loop {
            let page = self.get(&format!("/{kind}s/detail?limit={PAGE_ROWS}{filter}{marker}")).await?;
            let more = page[format!("{kind}s")].as_array().ok_or(TenantError::Form { what: kind, source: None })?;
            rows.extend_from_slice(more);
            // The link itself is not followed: behind a proxy it may name another host, or http.
            let has_next = page[format!("{kind}s_links")][0]["rel"] == "next";
            match more.last().and_then(|row| row["id"].as_str()) {
                Some(id) if has_next => marker = format!("&marker={id}"),
                _ => return Ok(rows),
            }
        }
    }

    pub async fn ask(&self, method: Method, path: &str, body: &Value) -> Result<Value, TenantError> {
        let answer = self.exchange(method, path, body).await?;
        match answer.status.is_success() {
            true => Ok(answer.body),
            false => Err(TenantError::Refused { status: answer.status, message: answer.message() }),
        }
    }

    /// What got no answer is not sent again: it may have been done.
    pub async fn exchange(&self, method: Method, path: &str, body: &Value) -> Result<Answer, TenantError> {
        let mut answer = self.send(&method, path, body).await?;
        // A long wait outlasts a token.
        if answer.status == StatusCode::UNAUTHORIZED {
            let (token, _) = sign_in(&self.identity, &self.credentials).await?;
            *self.token.lock().expect("not poisoned") = token;
            answer = self.send(&method, path, body).await?;
        }
        Ok(answer)
    }

    async fn send(&self, method: &Method, path: &str, body: &Value) -> Result<Answer, TenantError> {
        let token = self.token.lock().expect("not poisoned").clone();
        let headers = [("x-auth-token", token.as_str()), ("openstack-api-version", MICROVERSION)];
        self.api.send(method, path, &headers, body).await
    }
}

/// A token, and what is told of it.
async fn sign_in(identity: &Http, credentials: &Value) -> Result<(String, Value), TenantError> {
    let answer = identity.send(&Method::POST, "/auth/tokens", &[], credentials).await?;
    if !answer.status.is_success() {
        return Err(TenantError::SignIn {
            url: identity.url.clone(),
            status: answer.status,
            message: answer.message(),
        });
    }
    Ok((answer.token.ok_or(TenantError::Form { what: "token", source: None })?, answer.body))
}
