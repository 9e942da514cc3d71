//! JSON to and from one service, over http or https. Redirections are not followed: they would carry secrets elsewhere.

use super::TenantError;
use ashlar_volume_api::https::{self, Connector, pem};
use http_body_util::{BodyExt, Limited};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use rustls::CertificateError;
use serde_json::Value;
use std::error::Error;
use std::io;
use std::time::Duration;

/// Longer than the API waits for the metadata service, so that its own explanation arrives.
const PATIENCE: Duration = Duration::from_secs(60);
/// Shorter than web servers keep a connection, so that none is closed under a request.
const IDLE_MAX: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 64 << 20;

pub struct Http {
    pub url: String,
    client: Client<Connector, String>,
}

pub struct Answer {
    pub status: StatusCode,
    pub token: Option<String>,
    /// Null if it is no JSON, as the page of a load balancer.
    pub body: Value,
}

impl Answer {
    /// Of a refusal. It stands under one key, whose name depends on the status.
    pub fn message(&self) -> String {
        let told = self.body.as_object().and_then(|body| body.values().find_map(|fault| fault["message"].as_str()));
        told.or(self.status.canonical_reason()).unwrap_or("no reason was given").to_owned()
    }
}

impl Http {
    /// `authorities`: a PEM file of whom to trust instead of those that the machine trusts.
    pub fn new(url: &str, authorities: Option<&str>) -> Result<Http, TenantError> {
        let uri = url.parse::<Uri>().ok();
        let Some(scheme @ ("http" | "https")) = uri.as_ref().and_then(Uri::scheme_str) else {
            return Err(TenantError::Url { url: url.to_owned() });
        };
        let from = authorities.unwrap_or("this machine").to_owned();
        let connector = connector(scheme, authorities).map_err(|source| TenantError::Authorities { from, source })?;
        let client = https::client_over(connector, IDLE_MAX);
        Ok(Http { url: url.trim_end_matches('/').to_owned(), client })
    }

    pub async fn send(
        &self,
        method: &Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &Value,
    ) -> Result<Answer, TenantError> {
        let url = format!("{}{path}", self.url);
        let mut request = Request::builder().method(method.clone()).uri(url.as_str());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.header("accept", "application/json").header("content-type", "application/json");
        let request = request.body(if body.is_null() { String::new() } else { body.to_string() });
        let answer = match tokio::time::timeout(PATIENCE, self.exchange(request)).await {
            Ok(answer) => answer,
            Err(_) => Err(io::Error::from(io::ErrorKind::TimedOut).into()),
        };
        answer.map_err(|source| match certificate_error(&*source) {
            Some(cause) => TenantError::Untrusted { url: self.url.clone(), cause: cause.clone() },
            None => TenantError::NoAnswer { request: format!("{method} {url}"), source },
        })
    }

    async fn exchange(
        &self,
        request: hyper::http::Result<Request<String>>,
    ) -> Result<Answer, Box<dyn Error + Send + Sync>> {
        let (head, body) = self.client.request(request?).await?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?.to_bytes();
        let token = head.headers.get("x-subject-token").and_then(|token| token.to_str().ok()).map(str::to_owned);
        Ok(Answer { status: head.status, token, body: serde_json::from_slice(&body).unwrap_or_default() })
    }
}

fn certificate_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a CertificateError> {
    if let Some(rustls::Error::InvalidCertificate(cause)) = error.downcast_ref() {
        return Some(cause);
    }
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref::<io::Error>() {
        Some(wrapper) => certificate_error(wrapper.get_ref()?),
        None => certificate_error(error.source()?),
    }
}

fn connector(scheme: &str, authorities: Option<&str>) -> io::Result<Connector> {
    match (scheme, authorities) {
        ("http", _) => https::connector("http:"),
        (_, Some(path)) => https::connector_trusting(pem::authorities(path.as_ref())?),
        (_, None) => https::connector("https:"),
    }
}
