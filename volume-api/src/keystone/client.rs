//! Requests to Keystone, with a token of the service's own user that is renewed before it ends.

use super::token::{Token, Wrapped};
use super::{KeystoneError, KeystoneOptions};
use crate::core::access_rule;
use ashlar_http_client::{Client as HttpClient, HttpError, Limits, is_http_url};
use bytes::Bytes;
use hyper::{Method, Request, StatusCode, Uri};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// Keystone usually replies within tens of milliseconds.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(10), body_bytes_max: 4 << 20 };

pub(crate) struct Client {
    options: KeystoneOptions,
    http: HttpClient,
    /// Held while it is renewed: one asks, the others wait.
    own: Mutex<Option<Own>>,
}

#[derive(Clone)]
struct Own {
    token: String,
    renew_at: Instant,
    is_admin: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum AskError {
    #[error("no response within {} s", LIMITS.timeout.as_secs())]
    Late,
    #[error("no response: {0}")]
    Http(#[source] HttpError),
    #[error("incomplete response: {0}")]
    Body(HttpError),
    #[error("invalid response from Keystone: {0}")]
    Form(#[from] serde_json::Error),
    #[error("Keystone returned {status} for {to}{hint}")]
    Refused { status: StatusCode, to: &'static str, hint: &'static str },
    #[error("the token is not a valid HTTP header value")]
    Header(#[from] hyper::http::Error),
    #[error("the service user's password file has not been read; see `ashlar health`")]
    NoPassword,
}

pub(crate) struct Answer {
    pub status: StatusCode,
    pub subject: Option<String>,
    pub body: Bytes,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Client {
    pub fn new(options: KeystoneOptions) -> Result<Client, KeystoneError> {
        let url = options.url.trim_end_matches('/').to_owned();
        if !is_http_url(&url) || !url.parse::<Uri>().is_ok_and(|uri| uri.path().ends_with("/v3")) {
            return Err(KeystoneError::Url(options.url));
        }
        let http = HttpClient::for_url(&url).map_err(KeystoneError::Roots)?;
        Ok(Client { options: KeystoneOptions { url, ..options }, http, own: Mutex::new(None) })
    }

    pub fn url(&self) -> &str {
        &self.options.url
    }

    /// `None`: there is no such token, or it has ended.
    pub(super) async fn validate(&self, token: &str, may_have_ended: bool) -> Result<Option<Token>, AskError> {
        let query = if may_have_ended { "?nocatalog&allow_expired=1" } else { "?nocatalog" };
        let mut is_again = false;
        loop {
            let own = self.own_token().await?;
            let request = Request::builder()
                .method(Method::GET)
                .uri(format!("{}/auth/tokens{query}", self.options.url))
                .header("x-auth-token", &own)
                .header("x-subject-token", token)
                .header(access_rule::SUPPORT_HEADER, "1")
                .body(String::new())?;
            let answer = send(&self.http, request).await?;
            match answer.status {
                StatusCode::OK => return Ok(Some(serde_json::from_slice::<Wrapped>(&answer.body)?.token)),
                StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST => return Ok(None),
                // It is our own that has ended: by a change of the password, or another key.
                StatusCode::UNAUTHORIZED if !is_again => self.forget(&own).await,
                status => {
                    let hint = match status {
                        StatusCode::FORBIDDEN => "; check that the service user has the role admin or service",
                        _ => "",
                    };
                    return Err(AskError::Refused { status, to: "a token validation", hint });
                }
            }
            is_again = true;
        }
    }

    /// Sends a request with a user's credentials instead of the service's. `token` is also the request's subject.
    pub(super) async fn as_user(
        &self,
        method: Method,
        path: &str,
        token: Option<&str>,
        body: Option<serde_json::Value>,
    ) -> Result<Answer, AskError> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.options.url));
        if let Some(token) = token {
            request = request.header("x-auth-token", token).header("x-subject-token", token);
        }
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        send(&self.http, request.header("content-type", "application/json").body(body)?).await
    }

    async fn forget(&self, token: &str) {
        let mut own = self.own.lock().await;
        if own.as_ref().is_some_and(|own| own.token == token) {
            *own = None;
        }
    }

    /// The next token is a new one.
    pub async fn forget_own(&self) {
        *self.own.lock().await = None;
    }

    /// Of the service's own user.
    pub async fn own_token(&self) -> Result<String, AskError> {
        Ok(self.current().await?.token)
    }

    /// Like [`Client::own_token`], but `None` if the user lacks the role `admin`.
    pub async fn admin_token(&self) -> Result<Option<String>, AskError> {
        let own = self.current().await?;
        if !own.is_admin {
            // A role that is granted now shows only in a new token.
            self.forget(&own.token).await;
        }
        Ok(own.is_admin.then_some(own.token))
    }

    async fn current(&self) -> Result<Own, AskError> {
        let mut own = self.own.lock().await;
        if let Some(own) = own.as_ref().filter(|own| own.renew_at > Instant::now()) {
            return Ok(own.clone());
        }
        Ok(own.insert(self.sign_in().await?).clone())
    }

    async fn sign_in(&self) -> Result<Own, AskError> {
        let mut result = Err(AskError::NoPassword);
        for password in self.options.password.0.get().into_iter().flatten() {
            result = self.sign_in_with(password).await;
            if !matches!(result, Err(AskError::Refused { status: StatusCode::UNAUTHORIZED, .. })) {
                break;
            }
        }
        result
    }

    async fn sign_in_with(&self, password: &str) -> Result<Own, AskError> {
        let options = &self.options;
        let body = json!({ "auth": {
            "identity": { "methods": ["password"], "password": { "user": {
                "name": options.username, "domain": { "name": options.user_domain }, "password": password } } },
            "scope": { "project": { "name": options.project, "domain": { "name": options.project_domain } } },
        } });
        let request = Request::builder()
            .method(Method::POST)
            .uri(format!("{}/auth/tokens?nocatalog", options.url))
            .header("content-type", "application/json")
            .body(body.to_string())?;
        let asked_at = Instant::now();
        let answer = send(&self.http, request).await?;
        let refused = |hint| AskError::Refused { status: answer.status, to: "the service user's sign-in", hint };
        match (answer.status, answer.subject) {
            (StatusCode::CREATED, Some(token)) => {
                let described = serde_json::from_slice::<Wrapped>(&answer.body)?.token;
                let left = described.left().unwrap_or_default();
                // A fifth of its time is left for the question that is asked with it.
                Ok(Own { token, renew_at: asked_at + left * 4 / 5, is_admin: described.caller().is_admin() })
            }
            (StatusCode::UNAUTHORIZED, _) => Err(refused("; check the service user's name and password")),
            _ => Err(refused("")),
        }
    }
}

/// For any service whose answers are short and prompt.
pub(crate) async fn send(http: &HttpClient, request: Request<String>) -> Result<Answer, AskError> {
    let response = http.fetch(request, LIMITS).await.map_err(|error| match error {
        HttpError::Timeout(_) => AskError::Late,
        HttpError::Proxy(_) | HttpError::NoResponse(_) => AskError::Http(error),
        HttpError::Incomplete(_) | HttpError::TooLarge => AskError::Body(error),
    })?;
    let subject = response.headers().get("x-subject-token").and_then(|value| value.to_str().ok()).map(str::to_owned);
    Ok(Answer { status: response.status(), subject, body: response.into_body() })
}
