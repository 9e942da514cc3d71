//! Signs users in through the OpenID Connect provider.

use super::identity::new_claims;
use super::login::first_scope;
use super::{Identity, Service, Wanted, new_id};
use crate::core::identity::provider::{self, Admission, Profile, Settings};
use crate::core::identity::{Assignment, Project, Scope};
use crate::core::{Draft, Fault, State};
use crate::oidc::{Attempt, Client, ProviderError};
use ashlar_types::error_text::reasons;
use ashlar_wire_control::on_behalf_of;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, Semaphore};
use uuid::Uuid;

/// Keystone's name for this method in a token.
const METHOD: &str = "openid";
const DISCOVERY_AGE_MAX: Duration = Duration::from_secs(300);
/// Anybody can begin a sign-in, and must not be able to flood a failing provider that way.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(2);
/// Sign-ins that talk to the provider at once, and how long a further one waits for its turn.
const EXCHANGES_MAX: usize = 32;
const TURN_TIMEOUT: Duration = Duration::from_secs(20);
const GROUPS_LOGGED_MAX: usize = 50;

struct Discovery {
    settings: Settings,
    at: Instant,
    result: Result<Arc<Client>, String>,
}

/// What an instance keeps about the provider between sign-ins.
pub(super) struct ProviderLink {
    discovery: Mutex<Option<Discovery>>,
    exchanges: Semaphore,
    /// The provider has rejected the client's credentials, and has not accepted them since.
    is_rejected: AtomicBool,
}

impl Default for ProviderLink {
    fn default() -> ProviderLink {
        let exchanges = Semaphore::new(EXCHANGES_MAX);
        ProviderLink { discovery: Mutex::default(), exchanges, is_rejected: AtomicBool::new(false) }
    }
}

impl ProviderLink {
    async fn client(&self, settings: &Settings) -> Result<Arc<Client>, String> {
        let mut last = self.discovery.lock().await;
        let is_current = |last: &&Discovery| {
            let age_max = if last.result.is_ok() { DISCOVERY_AGE_MAX } else { FAILURE_AGE_MAX };
            last.settings == *settings && last.at.elapsed() < age_max
        };
        if let Some(last) = last.as_ref().filter(is_current) {
            return last.result.clone();
        }
        let result = Client::discover(settings).await.map(Arc::new).map_err(|error| reasons(&error));
        if let Err(error) = &result {
            tracing::warn!(error, "cannot read the discovery document of the identity provider");
        }
        *last = Some(Discovery { settings: settings.clone(), at: Instant::now(), result: result.clone() });
        result
    }
}

/// What the browser brings back from the provider.
pub struct Callback {
    /// The secret of [`Identity::begin_sign_on`], from the browser's cookie.
    pub secret: String,
    pub state: String,
    pub code: String,
    pub redirect_uri: String,
    /// The name of one of the user's projects. The default is the system, else any of them.
    pub project: Option<String>,
}

impl std::fmt::Debug for Callback {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Callback").finish_non_exhaustive()
    }
}

impl Identity {
    /// Returns the provider's page for a new sign-in, and the secret with which the browser can finish it.
    pub async fn begin_sign_on(&self, redirect_uri: &str) -> Result<(String, String), Fault> {
        let settings = self.provider_settings().await?;
        let client = self.provider.client(&settings).await.map_err(|_| unavailable())?;
        let secret = [new_id(), new_id()].concat();
        Ok((client.authorization_url(&Attempt::new(&secret, &settings), redirect_uri), secret))
    }

    /// Returns a token for the user whom the provider confirms. Fails with 403 if that user has no role.
    pub async fn finish_sign_on(&self, callback: &Callback) -> Result<String, Fault> {
        let settings = self.provider_settings().await?;
        let attempt = Attempt::new(&callback.secret, &settings);
        if attempt.state != callback.state {
            return Err(Fault::new(401, "This sign-in was begun in another window, or has expired. Sign in again."));
        }
        let profile = self.exchange(&settings, &attempt, callback).await?;
        let user_id = self.admit(&settings.issuer, &profile).await?;

        // The token's time comes first, so that any mapping which is removed after the next reading ends the token.
        let mut claims = new_claims();
        let scope = self.service().read(|state| {
            let mut draft = Draft::new(state, claims.issued_at, Uuid::nil());
            provider::admit(&mut draft, &settings.issuer, &profile)?;
            if !draft.is_empty() {
                return Err(Fault::conflict("Your roles have just been changed. Sign in again."));
            }
            scope_of(state, &user_id, callback.project.as_deref())
        });
        let scope = scope.await??;
        (claims.user_id, claims.methods) = (user_id, vec![METHOD.to_owned()]);
        Ok(self.give_token(claims, Wanted::Scope(scope)).await?.0)
    }

    /// Returns why nobody can sign in through the provider at this instance, if there is a provider and a reason.
    pub async fn provider_failure(&self) -> Option<String> {
        let settings = self.service().look(|state| provider::current(state).map(|it| it.settings.clone()))?;
        let client = match self.provider.client(&settings).await {
            Ok(client) => client,
            Err(cause) => return Some(cause),
        };
        // The test leaves a failed request in the provider's log, so it waits until a sign-in has given cause.
        if self.provider.is_rejected.load(Ordering::Relaxed) {
            if let Err(error) = client.check_credentials().await {
                return Some(reasons(&error));
            }
            self.provider.is_rejected.store(false, Ordering::Relaxed);
        }
        client.keys().await.err().map(|error| reasons(&error))
    }

    async fn provider_settings(&self) -> Result<Settings, Fault> {
        self.service().read(|state| provider::required(state).map(|provider| provider.settings.clone())).await?
    }

    async fn exchange(&self, settings: &Settings, attempt: &Attempt, callback: &Callback) -> Result<Profile, Fault> {
        let turn = tokio::time::timeout(TURN_TIMEOUT, self.provider.exchanges.acquire()).await;
        let _turn = turn.map_err(|_| Fault::new(429, "There are too many concurrent sign-ins. Try again."))?;
        let client = self.provider.client(settings).await.map_err(|_| unavailable())?;
        client.redeem(attempt, &callback.code, &callback.redirect_uri).await.map_err(|error| {
            // Anybody can send a wrong code, and must not be able to fill the log that way.
            if !matches!(error, ProviderError::Code { .. }) {
                tracing::warn!(error = reasons(&error), "a sign-in through the identity provider failed");
            }
            if matches!(error, ProviderError::Credentials { .. }) {
                self.provider.is_rejected.store(true, Ordering::Relaxed);
            }
            match error {
                ProviderError::Code { .. } | ProviderError::IdToken(_) => {
                    Fault::new(401, format!("The sign-in failed, because {error}."))
                }
                _ => unavailable(),
            }
        })
    }

    /// Returns the user's id. Most sign-ins change nothing, and then need no entry in the metadata log.
    async fn admit(&self, issuer: &str, profile: &Profile) -> Result<String, Fault> {
        let tried = self.service().read(|state| {
            let mut draft = Draft::new(state, Service::now(), Uuid::nil());
            provider::admit(&mut draft, issuer, profile).map(|admission| draft.is_empty().then_some(admission))
        });
        let admission = match tried.await?? {
            Some(admission) => admission,
            None => {
                let admitted = self.service().change(|draft| provider::admit(draft, issuer, profile));
                on_behalf_of("single sign-on".to_owned(), admitted).await?.value
            }
        };
        match admission {
            Admission::User(id) => Ok(id),
            Admission::Refused(reason) => {
                let groups = &profile.groups[..profile.groups.len().min(GROUPS_LOGGED_MAX)];
                tracing::warn!(user = ?profile.name, ?groups, reason, "refused a user of the identity provider");
                Err(Fault::new(403, reason))
            }
        }
    }
}

fn scope_of(state: &State, user_id: &str, project: Option<&str>) -> Result<Scope, Fault> {
    let Some(name) = project else { return Ok(first_scope(state, user_id)) };
    let is_named = |scope: &Scope| match scope {
        Scope::Project(id) => state.get::<Project>(id).is_some_and(|project| project.name == name),
        _ => false,
    };
    let found = state.of_parent::<Assignment>(user_id).map(|held| held.scope.clone()).find(is_named);
    found.ok_or_else(|| Fault::new(403, "None of your groups has a role in that project."))
}

/// The cause may name internal hosts, so only the log has it.
fn unavailable() -> Fault {
    Fault::unavailable(
        "The identity provider cannot be used now. Try again, or sign in as a local user. An administrator finds the \
         cause with `ashlar identity oidc check`.",
    )
}
