//! What volumes and snapshots of the API have in common: how they are found, made, waited for and deleted.

use crate::{Session, SessionError};
use ashlar_types::Name;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

pub const GIB: u64 = 1 << 30;
/// The default wait for an operation. Another instance of the API takes over a task after 30 s.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const BUSY_STATES: [&str; 4] = ["creating", "extending", "reverting", "deleting"];

/// `T`: what only its kind has.
#[derive(Debug, Deserialize)]
pub struct Resource<T> {
    pub id: String,
    pub name: Option<String>,
    pub status: String,
    #[serde(rename = "size")]
    pub size_gib: u64,
    #[serde(flatten)]
    pub own: T,
}

pub trait Kind: serde::de::DeserializeOwned {
    /// As in the API's bodies; with an `s`, as in its paths.
    const WORD: &'static str;
}

impl<T: Kind> Resource<T> {
    /// Oldest first. `filter`, here and below: as in [`Session::rows`].
    pub async fn list(session: &Session, filter: &str) -> Result<Vec<Self>, SessionError> {
        session.rows(T::WORD, filter).await?.iter().rev().map(Self::read).collect()
    }

    /// By id, else by name: so an id always tells apart what has one name. Only names are filtered.
    pub async fn find(session: &Session, name: &Name, filter: &str) -> Result<Self, SessionError> {
        // Some other words are paths of their own: `/volumes/detail`.
        let may_be_id = name.as_str().split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        if may_be_id && let Some(found) = Self::get(session, name.as_str()).await? {
            return Ok(found);
        }
        let mut found = Self::named(session, name, filter).await?;
        if found.len() > 1 {
            let ids: Vec<&str> = found.iter().map(|one| one.id.as_str()).collect();
            return Err(SessionError::Ambiguous { kind: T::WORD, name: name.to_string(), ids: ids.join(", ") });
        }
        found.pop().ok_or_else(|| SessionError::NotFound { kind: T::WORD, name: name.to_string() })
    }

    /// The API would give a name twice; a command that is repeated shall not make a second one.
    pub async fn create(session: &Session, name: &Name, filter: &str, mut fields: Value) -> Result<Self, SessionError> {
        if !Self::named(session, name, filter).await?.is_empty() {
            return Err(SessionError::Exists { kind: T::WORD, name: name.to_string() });
        }
        let word = T::WORD;
        fields["name"] = name.as_str().into();
        let reply = session.post(&format!("/{word}s"), &json!({ word: fields })).await?;
        Self::read(&reply[word])
    }

    /// Returns it as it is when that is done.
    pub async fn act(&self, session: &Session, action: &Value, timeout: Duration) -> Result<Self, SessionError> {
        session.post(&format!("/{}s/{}/action", T::WORD, self.id), action).await?;
        self.settled(session, timeout).await
    }

    /// Returns when it is gone.
    pub async fn delete(&self, session: &Session, query: &str) -> Result<(), SessionError> {
        session.delete(&format!("/{}s/{}{query}", T::WORD, self.id)).await?;
        match self.wait(session, WAIT_TIMEOUT).await? {
            Some(left) => Err(left.failure(session).await),
            None => Ok(()),
        }
    }

    /// As it is when nothing is under way any more, if that went well.
    pub async fn settled(&self, session: &Session, timeout: Duration) -> Result<Self, SessionError> {
        match self.wait(session, timeout).await? {
            Some(now) if now.status.starts_with("error") => Err(now.failure(session).await),
            Some(now) => Ok(now),
            None => Err(SessionError::NotFound { kind: T::WORD, name: self.label() }),
        }
    }

    /// For people. Other clients may give it no name, or one that would steer a terminal.
    pub fn label(&self) -> String {
        self.name.as_deref().filter(|name| !name.is_empty()).unwrap_or(&self.id).replace(char::is_control, "?")
    }

    pub fn bytes(&self) -> u64 {
        self.size_gib.saturating_mul(GIB)
    }

    async fn wait(&self, session: &Session, timeout: Duration) -> Result<Option<Self>, SessionError> {
        let deadline = Instant::now() + timeout;
        let mut pause = PAUSE_MIN;
        loop {
            let status = match Self::get(session, &self.id).await? {
                Some(now) if BUSY_STATES.contains(&now.status.as_str()) => now.status,
                other => return Ok(other),
            };
            if Instant::now() >= deadline {
                let what = format!("{} {}", T::WORD, self.label());
                return Err(SessionError::Timeout { what, status, waited: timeout });
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    /// With the newest message about it.
    async fn failure(&self, session: &Session) -> SessionError {
        let why = match session.get(&format!("/messages?resource_uuid={}&sort=created_at:desc&limit=1", self.id)).await
        {
            Ok(reply) => {
                reply["messages"][0]["user_message"].as_str().unwrap_or("see the API's log for the cause").to_owned()
            }
            Err(error) => format!("cannot read its user messages: {error}"),
        };
        SessionError::Failed { what: format!("{} {}", T::WORD, self.label()), status: self.status.clone(), why }
    }

    async fn named(session: &Session, name: &Name, filter: &str) -> Result<Vec<Self>, SessionError> {
        let mut found = Self::list(session, &format!("{filter}&name={name}")).await?;
        // What is found may be deleted next: that shall not rest on how a server compares.
        found.retain(|one| one.name.as_deref() == Some(name.as_str()));
        Ok(found)
    }

    async fn get(session: &Session, id: &str) -> Result<Option<Self>, SessionError> {
        match session.get(&format!("/{}s/{id}", T::WORD)).await {
            Ok(reply) => Self::read(&reply[T::WORD]).map(Some),
            Err(SessionError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn read(value: &Value) -> Result<Self, SessionError> {
        serde_json::from_value(value.clone())
            .map_err(|source| SessionError::InvalidReply { what: T::WORD, source: Some(source) })
    }
}
