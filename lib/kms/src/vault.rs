//! The transit engine of Vault and OpenBao. Each master key is a transit key of its own, and never leaves the server.

mod settings;

use crate::error::{excerpt, untrusted};
use crate::{KmsError, blocking, name};
use ashlar_http_client::{Client, HttpError, Options, https, read_body};
use ashlar_types::encryption::{KeyStore, VaultStore};
use ashlar_types::error_text::one_line;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

const REPLY_BYTES_MAX: usize = 1 << 20;
/// How long a call waits for a rate limit. It leaves time for the last request before the call's timeout.
const PATIENCE: Duration = Duration::from_millis(2500);
/// A wrong `Retry-After` must not lock the keys away for long.
const RETRY_SECONDS_MAX: u64 = 600;

/// By URL, the time before which a server has asked not to be sent requests.
type Limits = Arc<Mutex<BTreeMap<String, Instant>>>;

/// The HTTP clients by URL and CA file, each with the contents of the file that it was built from.
type Clients = BTreeMap<(String, Option<PathBuf>), (Option<Vec<u8>>, Arc<Client>)>;

#[derive(Debug, Default)]
pub(crate) struct Vaults {
    clients: Arc<Mutex<Clients>>,
    limits: Limits,
}

impl Vaults {
    pub fn limited_until(&self) -> Option<Instant> {
        self.limits.lock().unwrap_or_else(PoisonError::into_inner).values().max().copied()
    }

    pub async fn open<'a>(&self, store: &'a VaultStore) -> Result<Transit<'a>, KmsError> {
        let deadline = Instant::now() + PATIENCE;
        let (url, namespace) = (settings::engine_url(store)?, settings::namespace(store)?);
        let (clients, engine, VaultStore { token_file, ca_file, .. }) =
            (self.clients.clone(), url.clone(), store.clone());
        let read = move || Ok((settings::read_token(&token_file)?, client(&clients, engine, ca_file)?));
        let (token, client) = blocking(read).await?;
        Ok(Transit { store, url, namespace, token, client, limits: self.limits.clone(), deadline })
    }
}

/// Blocks. It returns the same client, with its connections, while the CA file is unchanged.
fn client(clients: &Mutex<Clients>, url: String, ca_file: Option<PathBuf>) -> Result<Arc<Client>, KmsError> {
    let lock = || clients.lock().unwrap_or_else(PoisonError::into_inner);
    let contents = ca_file.as_ref().filter(|path| path.is_file()).and_then(|path| std::fs::read(path).ok());
    let key = (url, ca_file);
    if let Some((_, client)) = lock().get(&key).filter(|(known, _)| *known == contents) {
        return Ok(client.clone());
    }
    let tls = https::trust_for(&key.0, key.1.as_deref()).map_err(|error| match key.1.clone() {
        Some(path) => KmsError::Credentials { what: "CA file", path, cause: error.to_string() },
        None => KmsError::InvalidSetting { setting: "the Vault store", rule: "this host has no CAs; give a CA file" },
    })?;
    let client = Arc::new(Client::new(tls, Options::default()));
    lock().insert(key, (contents, client.clone()));
    Ok(client)
}

/// A transit engine, with the token for one call.
pub(crate) struct Transit<'a> {
    store: &'a VaultStore,
    url: String,
    namespace: Option<&'a str>,
    token: HeaderValue,
    client: Arc<Client>,
    limits: Limits,
    /// The call fails rather than wait for a rate limit beyond this time.
    deadline: Instant,
}

/// In seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenLifetime {
    /// What the token was issued for. A renewal can give it as much again.
    pub total: u64,
    pub left: u64,
}

struct Reply {
    status: StatusCode,
    data: Value,
    /// Vault's messages on one line, without the secrets of the request.
    errors: String,
}

impl Transit<'_> {
    pub async fn create(&self, name: &str) -> Result<(), KmsError> {
        // Creating a key that exists changes nothing.
        for name in [name::marker(name).as_str(), name] {
            let reply = self.send(Method::POST, &format!("keys/{name}"), json!({"type": "aes256-gcm96"})).await?;
            self.success("create a key", reply)?;
            if !self.has(name).await? {
                return Err(self.no_transit());
            }
        }
        Ok(())
    }

    /// Returns Vault's ciphertext, which is text such as `vault:v1:BASE64`.
    pub async fn encrypt(&self, name: &str, plaintext: &[u8]) -> Result<Vec<u8>, KmsError> {
        // This also keeps the plaintext from another kind of engine, which might store it.
        self.require(name).await?;
        // If the key has just been deleted, Vault would create a new one of `type`. It refuses to for a signing type,
        // and ignores `type` if the key exists.
        let request = json!({"plaintext": STANDARD.encode(plaintext), "type": "ecdsa-p256"});
        let data = self.success("wrap a key", self.send(Method::POST, &format!("encrypt/{name}"), request).await?)?;
        Ok(data["ciphertext"].as_str().ok_or_else(|| self.no_transit())?.into())
    }

    /// Returns `None` if this key has not produced the ciphertext.
    pub async fn decrypt(&self, name: &str, ciphertext: &[u8]) -> Result<Option<Vec<u8>>, KmsError> {
        let request = json!({"ciphertext": String::from_utf8_lossy(ciphertext)});
        let reply = self.send(Method::POST, &format!("decrypt/{name}"), request).await?;
        if reply.status == StatusCode::BAD_REQUEST {
            self.require(name).await?;
            // Other causes are settings of the key, such as its minimum version, which the operator can change back.
            let signs = ["authentication failed", "invalid ciphertext", "missing ciphertext", "base64"];
            if signs.iter().any(|sign| reply.errors.contains(sign)) {
                return Ok(None);
            }
        }
        let data = self.success("unwrap a key", reply)?;
        let plaintext = data["plaintext"].as_str().and_then(|text| STANDARD.decode(text).ok());
        plaintext.map(Some).ok_or_else(|| self.no_transit())
    }

    pub async fn destroy(&self, name: &str) -> Result<(), KmsError> {
        if !self.has(name).await? {
            let marker = name::marker(name);
            if self.has(&marker).await? {
                return Ok(());
            }
            return Err(KmsError::Unconfirmed { store: self.place(), name: name.to_owned(), marker });
        }
        let allow = json!({"deletion_allowed": true});
        let mut reply = self.send(Method::POST, &format!("keys/{name}/config"), allow).await?;
        if reply.status.is_success() {
            reply = self.send(Method::DELETE, &format!("keys/{name}"), Value::Null).await?;
        }
        // The outcome decides, since a concurrent call may have deleted the key first.
        if self.has(name).await? { Err(self.failure("delete a key", &reply)) } else { Ok(()) }
    }

    pub async fn list(&self) -> Result<Vec<String>, KmsError> {
        let reply = self.send(Method::GET, "keys?list=true", Value::Null).await?;
        if reply.status == StatusCode::NOT_FOUND && reply.errors.is_empty() {
            return Ok(Vec::new());
        }
        let data = self.success("list the keys", reply)?;
        let names = data["keys"].as_array().ok_or_else(|| self.no_transit())?;
        Ok(names.iter().filter_map(Value::as_str).map(str::to_owned).collect())
    }

    pub async fn token_lifetime(&self) -> Result<Option<TokenLifetime>, KmsError> {
        let reply = self.send(Method::GET, "/auth/token/lookup-self", Value::Null).await?;
        let data = self.success("describe the token", reply)?;
        let seconds = |field: &str| data[field].as_u64().filter(|seconds| *seconds > 0);
        Ok(seconds("creation_ttl").zip(seconds("ttl")).map(|(total, left)| TokenLifetime { total, left }))
    }

    async fn require(&self, name: &str) -> Result<(), KmsError> {
        let missing = || KmsError::KeyMissing { store: self.place(), name: name.to_owned() };
        self.has(name).await?.then_some(()).ok_or_else(missing)
    }

    async fn has(&self, name: &str) -> Result<bool, KmsError> {
        let reply = self.send(Method::GET, &format!("keys/{name}"), Value::Null).await?;
        if reply.status == StatusCode::NOT_FOUND && reply.errors.is_empty() {
            return Ok(false);
        }
        let is_transit_key = self.success("read a key's settings", reply)?["latest_version"].is_u64();
        if is_transit_key { Ok(true) } else { Err(self.no_transit()) }
    }

    /// Waits for a rate limit here, so that the earlier requests of the call are not repeated.
    async fn send(&self, method: Method, path: &str, body: Value) -> Result<Reply, KmsError> {
        loop {
            let until = self.limits.lock().unwrap_or_else(PoisonError::into_inner).get(&self.url).copied();
            if let Some(until) = until.filter(|until| *until > Instant::now()) {
                let wait = until.saturating_duration_since(Instant::now());
                if until > self.deadline {
                    return Err(KmsError::RateLimited { store: self.server(), seconds: wait.as_secs() + 1 });
                }
                tokio::time::sleep(wait).await;
            }
            let reply = self.send_once(&method, path, &body).await?;
            if reply.status != StatusCode::TOO_MANY_REQUESTS {
                return Ok(reply);
            }
        }
    }

    /// Vault sends `Retry-After` only if it is configured to, and a quota's default interval is a second.
    fn note_limit(&self, retry_after: Option<&HeaderValue>) {
        let seconds = retry_after.and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
        let until = Instant::now() + Duration::from_secs(seconds.unwrap_or(1).clamp(1, RETRY_SECONDS_MAX));
        self.limits.lock().unwrap_or_else(PoisonError::into_inner).insert(self.url.clone(), until);
    }

    /// Returns the reply unless the failure means the same for every request. `path` is in the engine, unless it begins
    /// with a slash.
    async fn send_once(&self, method: &Method, path: &str, body: &Value) -> Result<Reply, KmsError> {
        let uri = match path.strip_prefix('/') {
            Some(path) => format!("{}/v1/{path}", settings::server_url(self.store)?),
            None => format!("{}/{path}", self.url),
        };
        let mut request = Request::builder().method(method).uri(uri);
        // Vault Agent and Vault Proxy can be set to require `X-Vault-Request`.
        request = request.header("X-Vault-Token", &self.token).header("X-Vault-Request", "true");
        if let Some(namespace) = self.namespace {
            request = request.header("X-Vault-Namespace", namespace);
        }
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let request = request.header(CONTENT_TYPE, "application/json").body(text);
        let malformed =
            KmsError::InvalidSetting { setting: "the URL of Vault", rule: "use the form https://HOST:PORT" };
        let response = self.client.send(request.map_err(|_| malformed)?).await;
        let (head, reply) = response.map_err(|error| self.unreachable(&error))?.into_parts();
        if head.status == StatusCode::TOO_MANY_REQUESTS {
            self.note_limit(head.headers.get(RETRY_AFTER));
        }
        let bytes = read_body(reply, REPLY_BYTES_MAX).await.map_err(|error| self.unreachable(&error))?;
        let mut reply: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let mut errors = match reply["errors"].as_array() {
            Some(errors) => errors.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
            // Go's TLS listener answers in plain text.
            None if head.status == StatusCode::BAD_REQUEST && bytes.starts_with(b"Client sent an HTTP request") => {
                let rule = "the server expects TLS; use https://";
                return Err(KmsError::InvalidSetting { setting: "the URL of Vault", rule });
            }
            None => "the reply has no error message".to_owned(),
        };
        for secret in [self.token.to_str().ok(), body["plaintext"].as_str()].into_iter().flatten() {
            errors = errors.replace(secret, "<secret>");
        }
        match head.status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(KmsError::Denied {
                store: self.server(),
                operation: format!("{method} {}/{path}", self.mount()),
                remedy: "check that the token has not expired, and that its policy covers this path",
            }),
            StatusCode::SERVICE_UNAVAILABLE if errors.contains("is sealed") => {
                Err(KmsError::Sealed { store: self.server() })
            }
            status => {
                let data = reply.get_mut("data").map(Value::take).unwrap_or_default();
                Ok(Reply { status, data, errors: excerpt(&errors) })
            }
        }
    }

    fn success(&self, action: &'static str, reply: Reply) -> Result<Value, KmsError> {
        if reply.status.is_success() { Ok(reply.data) } else { Err(self.failure(action, &reply)) }
    }

    fn failure(&self, action: &'static str, reply: &Reply) -> KmsError {
        match reply.status {
            StatusCode::NOT_FOUND => self.no_transit(),
            // A redirect could carry the token to another server.
            status if status.is_redirection() => KmsError::InvalidSetting {
                setting: "the URL of Vault",
                rule: "the server redirects; use the address of the active node or of a load balancer",
            },
            status => KmsError::Failed { store: self.server(), action, cause: format!("{status} ({})", reply.errors) },
        }
    }

    fn unreachable(&self, error: &HttpError) -> KmsError {
        match error.certificate_error() {
            Some(cause) => untrusted(self.server(), cause),
            None => KmsError::Unreachable { store: self.server(), cause: one_line(error) },
        }
    }

    fn no_transit(&self) -> KmsError {
        KmsError::NoTransit { store: self.server(), mount: self.mount() }
    }

    fn server(&self) -> String {
        KeyStore::Vault(self.store.clone()).to_string()
    }

    /// The mount's path, after that of its namespace.
    fn mount(&self) -> String {
        self.namespace.into_iter().chain([self.store.mount.trim_matches('/')]).collect::<Vec<_>>().join("/")
    }

    fn place(&self) -> String {
        format!("{} (mount {})", self.server(), self.mount())
    }
}
