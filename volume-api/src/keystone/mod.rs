//! Tokens of a Keystone: asked for once, then remembered for some minutes, never longer than they are valid.
//! K1: a token that Keystone doesn't know, or that has ended, is a 401; a Keystone that can't be asked is a 503, never a 401: clients
//! would throw away a good token.
//! K2: of requests that come with the same new token at the same time one asks.

mod client;
mod login;
mod token;

pub(crate) use client::{AskError, Client, send};

use crate::core::{Caller, Fault};
use crate::http::{AuthFuture, Authenticate};
use quick_cache::sync::Cache;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The service user's password. It can be provided later, so that the service starts while its file is missing.
#[derive(Clone, Default)]
pub struct Password(Arc<OnceLock<Vec<String>>>);

impl Password {
    /// Takes the spellings to try in turn. Only the first call has an effect, which all clones see.
    pub fn provide(&self, spellings: Vec<String>) {
        self.0.get_or_init(|| spellings);
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Password").finish_non_exhaustive()
    }
}

impl From<&str> for Password {
    fn from(password: &str) -> Password {
        Password(Arc::new(vec![password.to_owned()].into()))
    }
}

/// How the service signs in to Keystone itself.
#[derive(Clone)]
pub struct KeystoneOptions {
    /// With its version: `https://HOST:5000/v3`.
    pub url: String,
    pub username: String,
    pub password: Password,
    pub user_domain: String,
    pub project: String,
    pub project_domain: String,
    /// How long a token is taken for valid without asking again.
    pub remember: Duration,
}

impl std::fmt::Debug for KeystoneOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeystoneOptions")
            .field("url", &self.url)
            .field("username", &self.username)
            .finish_non_exhaustive()
    }
}

/// Tokens remembered: each takes a few hundred bytes.
const REMEMBERED_MAX: usize = 10_000;
/// Unknown tokens are remembered too, so that who repeats one is not Keystone's burden.
const REMEMBER_UNKNOWN: Duration = Duration::from_secs(5);
/// Its role makes a service's token good for speaking for others.
const SERVICE_ROLE: &str = "service";

/// A digest of the token, so that a memory dump has none, and whether it may have ended while a service worked for its owner.
type Key = ([u8; 32], bool);

fn key(token: &str, may_have_ended: bool) -> Key {
    let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    (digest.as_ref().try_into().expect("32 bytes"), may_have_ended)
}

#[derive(Debug)]
struct Remembered {
    /// `None`: Keystone knows of no such token.
    caller: Option<Caller>,
    until: Instant,
}

pub struct Keystone {
    client: Client,
    remember: Duration,
    tokens: Cache<Key, Arc<Remembered>>,
}

impl std::fmt::Debug for Keystone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keystone").field("client", &self.client).finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum KeystoneError {
    #[error("{0:?} is not a Keystone URL such as https://HOST:5000/v3")]
    Url(String),
    #[error("cannot read the system's CA certificates")]
    Roots(#[source] std::io::Error),
}

impl Keystone {
    /// Asks nothing yet.
    pub fn new(options: KeystoneOptions) -> Result<Keystone, KeystoneError> {
        let remember = options.remember;
        Ok(Keystone { client: Client::new(options)?, remember, tokens: Cache::new(REMEMBERED_MAX) })
    }

    async fn validate(&self, token: &str, may_have_ended: bool) -> Result<Caller, Fault> {
        let key = key(token, may_have_ended);
        loop {
            let found = self.tokens.get_or_insert_async(&key, self.ask(token, may_have_ended)).await;
            let found = found.map_err(|error: AskError| {
                tracing::error!(%error, "cannot validate a token with Keystone");
                Fault::unavailable("The identity service can't be reached now. Try again.")
            })?;
            if found.until > Instant::now() {
                return found.caller.clone().ok_or_else(Fault::unauthorized);
            }
            self.tokens.remove_if(&key, |one| Arc::ptr_eq(one, &found));
        }
    }

    async fn ask(&self, token: &str, may_have_ended: bool) -> Result<Arc<Remembered>, AskError> {
        let answer = self.client.validate(token, may_have_ended).await?;
        // From here on, so that even what ends this very moment is answered once.
        let now = Instant::now();
        let remembered = match answer {
            None => Remembered { caller: None, until: now + REMEMBER_UNKNOWN },
            Some(token) => {
                let left = token.left().unwrap_or_default();
                let is_valid = may_have_ended || !left.is_zero();
                let remember = if may_have_ended || !is_valid { REMEMBER_UNKNOWN } else { self.remember.min(left) };
                Remembered {
                    caller: is_valid.then(|| token.caller()),
                    until: now + remember.max(Duration::from_millis(1)),
                }
            }
        };
        Ok(Arc::new(remembered))
    }
}

impl Authenticate for Keystone {
    fn caller<'a>(&'a self, token: &'a str, service_token: Option<&'a str>) -> AuthFuture<'a> {
        Box::pin(async move {
            let has_service_token = match service_token {
                None => false,
                Some(token) => self.validate(token, false).await?.roles.iter().any(|role| role == SERVICE_ROLE),
            };
            // A service may go on with what was begun in time (keystonemiddleware's `allow_expired`).
            let caller = self.validate(token, has_service_token).await?;
            Ok(Caller { has_service_token, ..caller })
        })
    }

    fn uri(&self) -> String {
        self.client.url().to_owned()
    }
}
