//! JSON requests to one service.

use crate::SessionError;
use ashlar_http_client::{Client, Limits, Options, https, is_http_url};
use hyper::{Method, Request, StatusCode};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

/// The timeout is longer than the API waits for the metadata service, so that the API's own explanation arrives.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(60), body_bytes_max: 64 << 20 };
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Endpoint {
    pub url: String,
    client: Client,
}

#[expect(missing_debug_implementations, reason = "it may hold a token or a CHAP secret")]
pub struct Reply {
    pub status: StatusCode,
    pub(crate) token: Option<String>,
    /// Null if the body is not JSON, such as a load balancer's error page.
    pub body: Value,
}

impl Reply {
    /// The reason for a refusal. OpenStack puts it under a key that depends on the status.
    pub fn message(&self) -> String {
        let reason = self.body.as_object().and_then(|body| body.values().find_map(|fault| fault["message"].as_str()));
        reason.or(self.status.canonical_reason()).unwrap_or("no reason was given").to_owned()
    }
}

impl Endpoint {
    /// Trusts the CAs in the PEM file `ca_file`, or else the machine's.
    pub fn new(url: &str, ca_file: Option<&str>) -> Result<Endpoint, SessionError> {
        if !is_http_url(url) {
            return Err(SessionError::Url { url: url.to_owned() });
        }
        let from = ca_file.unwrap_or("this machine").to_owned();
        let tls = https::trust_for(url, ca_file.map(Path::new))
            .map_err(|source| SessionError::Authorities { from, source })?;
        let client = Client::new(tls, Options { idle_timeout: IDLE_TIMEOUT, ..Options::default() });
        Ok(Endpoint { url: url.trim_end_matches('/').to_owned(), client })
    }

    pub async fn send(
        &self,
        method: &Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &Value,
    ) -> Result<Reply, SessionError> {
        let url = format!("{}{path}", self.url);
        let mut request = Request::builder().method(method.clone()).uri(url.as_str());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.header("accept", "application/json").header("content-type", "application/json");
        let request = request.body(if body.is_null() { String::new() } else { body.to_string() });
        let failed = |source| SessionError::NoResponse { request: format!("{method} {url}"), source };
        let request = request.map_err(|error| failed(error.into()))?;
        let response = self.client.fetch(request, LIMITS).await.map_err(|error| match error.certificate_error() {
            Some(cause) => SessionError::Untrusted { url: self.url.clone(), cause: cause.clone() },
            None => failed(error.into()),
        })?;
        let (head, body) = response.into_parts();
        let token = head.headers.get("x-subject-token").and_then(|token| token.to_str().ok()).map(str::to_owned);
        Ok(Reply { status: head.status, token, body: serde_json::from_slice(&body).unwrap_or_default() })
    }
}
