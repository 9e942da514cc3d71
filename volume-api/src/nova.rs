//! The compute service: a Nova, which takes events (core/compute.rs) from the API's own user at `/os-server-external-events`,
//! and says which attachment a server uses.

use crate::core::compute::{Event, Notice};
use crate::keystone::{self, AskError, KeystoneError, KeystoneOptions};
use ashlar_http_client::{Client, is_http_url};
use hyper::{Request, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct NovaOptions {
    /// With its version: `https://HOST:8774/v2.1`.
    pub url: String,
    /// How the API's own user signs in. It needs the role `admin`: Nova hides the servers of other projects from any other role.
    pub user: KeystoneOptions,
    /// Before an event is sent a second time; doubled each time.
    pub pause: Duration,
    /// Before a new size is told of.
    pub size_delay: Duration,
}

impl NovaOptions {
    /// All tries then take two minutes, enough for a restart of Nova.
    pub const PAUSE_DEFAULT: Duration = Duration::from_secs(1);
    /// A host rescans its disk only once, and iSCSI gateways look for new sizes every second.
    pub const SIZE_DELAY_DEFAULT: Duration = Duration::from_secs(3);
}

#[derive(Debug, thiserror::Error)]
pub enum SetUpError {
    #[error("{0:?} is not a Nova URL such as https://HOST:8774/v2.1")]
    Url(String),
    #[error("cannot read the system's CA certificates")]
    Roots(#[source] std::io::Error),
    #[error(transparent)]
    Keystone(#[from] KeystoneError),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TellError {
    #[error("this API instance has no [nova] in its configuration; configure all instances alike")]
    NoService,
    #[error("cannot get a token for the service user: {0}")]
    User(AskError),
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error("Nova returned {0}; check nova.url, and that the service user has the role admin")]
    Refused(StatusCode),
    #[error("Nova does not show the server to the service user; give that user the role admin")]
    NotAdmin,
    #[error("Nova rejected the event with code {0}")]
    Event(u16),
    #[error("invalid response from Nova: {0}")]
    Form(#[from] serde_json::Error),
}

impl TellError {
    /// Whether the same may be answered otherwise a moment later.
    pub fn may_pass(&self) -> bool {
        match self {
            TellError::User(_) | TellError::Ask(_) => true,
            TellError::Refused(status) => status.is_server_error() || [401, 408, 429].contains(&status.as_u16()),
            TellError::NoService | TellError::NotAdmin | TellError::Event(_) | TellError::Form(_) => false,
        }
    }
}

/// See the header of this file.
#[derive(Debug)]
pub struct Nova {
    /// Without a slash at its end.
    url: String,
    http: Client,
    user: keystone::Client,
    pub(crate) pause: Duration,
    pub(crate) size_delay: Duration,
}

#[derive(Deserialize)]
struct Outcomes {
    events: Vec<Outcome>,
}

#[derive(Deserialize)]
struct Outcome {
    code: u16,
}

impl Nova {
    /// Asks nothing yet.
    pub fn new(options: NovaOptions) -> Result<Nova, SetUpError> {
        let NovaOptions { url, user, pause, size_delay } = options;
        if !is_http_url(&url) {
            return Err(SetUpError::Url(url));
        }
        let http = Client::for_url(&url).map_err(SetUpError::Roots)?;
        Ok(Nova {
            url: url.trim_end_matches('/').to_owned(),
            http,
            user: keystone::Client::new(user)?,
            pause,
            size_delay,
        })
    }

    pub(crate) async fn tell(&self, notice: &Notice) -> Result<(), TellError> {
        let token = self.user.own_token().await.map_err(TellError::User)?;
        let request = self.request(&token, notice).map_err(AskError::Header)?;
        let answer = keystone::send(&self.http, request).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            self.user.forget_own().await;
        }
        if !answer.status.is_success() {
            return Err(TellError::Refused(answer.status));
        }
        let outcomes: Outcomes = serde_json::from_slice(&answer.body)?;
        if outcomes.events.iter().any(|outcome| outcome.code == 404) {
            self.admin_token().await?;
        }
        // A server that is gone (404) or on no host (422) has nothing to learn.
        let refused = outcomes.events.iter().find(|outcome| !matches!(outcome.code, 200 | 404 | 422));
        refused.map_or(Ok(()), |outcome| Err(TellError::Event(outcome.code)))
    }

    /// Nova's 404 means that a server is gone only if an administrator has asked.
    async fn admin_token(&self) -> Result<String, TellError> {
        self.user.admin_token().await.map_err(TellError::User)?.ok_or(TellError::NotAdmin)
    }

    /// Returns the id of the attachment by which `server` uses `volume`. `None`: it does not use the volume, or is gone.
    pub(crate) async fn attachment_of(&self, server: &str, volume: &str) -> Result<Option<String>, TellError> {
        let request = Request::get(format!("{}/servers/{server}/os-volume_attachments/{volume}", self.url))
            .header("x-auth-token", self.admin_token().await?)
            .header("openstack-api-version", "compute 2.89")
            .body(String::new());
        let answer = keystone::send(&self.http, request.map_err(AskError::Header)?).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            self.user.forget_own().await;
        }
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        match (answer.status, body["volumeAttachment"]["attachment_id"].as_str()) {
            (StatusCode::OK, Some(id)) => Ok(Some(id.to_owned())),
            // A wrong URL gives 404 too, but not in this form.
            (StatusCode::NOT_FOUND, _) if body["itemNotFound"].is_object() => Ok(None),
            (status, _) => Err(TellError::Refused(status)),
        }
    }

    fn request(&self, token: &str, notice: &Notice) -> Result<Request<String>, hyper::http::Error> {
        let (name, status, version) = match notice.event {
            Event::Extended => ("volume-extended", "completed", "compute 2.51"),
            Event::Reimaged => ("volume-reimaged", "completed", "compute 2.93"),
            Event::ReimageFailed => ("volume-reimaged", "failed", "compute 2.93"),
        };
        let event =
            |server: &String| json!({ "name": name, "status": status, "server_uuid": server, "tag": notice.volume });
        let events: Vec<Value> = notice.servers.iter().map(event).collect();
        Request::post(format!("{}/os-server-external-events", self.url))
            .header("x-auth-token", token)
            .header("openstack-api-version", version)
            .header("content-type", "application/json")
            .body(json!({ "events": events }).to_string())
    }
}
