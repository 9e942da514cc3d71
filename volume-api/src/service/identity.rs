//! The built-in identity service at work: signs in, checks tokens, and slows down whoever tries passwords.
//! S1: passwords are hashed one after the other on a thread of their own, so that the memory for it is there once; more than a bounded number don't wait
//! but are told to come again.
//! S2: after some wrong passwords in a row a user is locked for a while. The count is each instance's own; the lock is in the records, for all.
//! S3: an address from which too many fail is turned away before anything is hashed (throttle.rs).

use super::single_sign_on::ProviderLink;
use super::throttle::Throttle;
use super::{ChangeError, Changed, Service};
use crate::core::caller::audit_name;
use crate::core::identity::access::{self, Access};
use crate::core::identity::begin::{self, NewIds};
use crate::core::identity::change::{self, Fields};
use crate::core::identity::token::{self, Claims, LIFETIME_SECONDS, Revoked, SigningKey};
use crate::core::identity::{ApplicationCredential, DEFAULT_DOMAIN, Domain, Scope, User, admins, offices, totp};
use crate::core::{Caller, Document, Draft, Fault, State, Time};
use crate::http::{AuthFuture, Authenticate};
use ashlar_trust::password;
use ashlar_types::Level;
use ashlar_wire_control::on_behalf_of;
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use uuid::Uuid;

/// Wrong passwords in a row until a user is locked, and for how long.
const FAILURES_MAX: u32 = 10;
const LOCKED: Time = Time(5 * 60 * 1_000_000);
/// Users whose wrong passwords are counted at a time: only existing ones are.
const COUNTED_MAX: usize = 10_000;
/// Hashes that may wait: about ten seconds' worth.
const HASHES_WAITING: usize = 250;
/// A token that was right this long ago is taken for right: a change of another instance ends it a moment later.
pub(super) const TOKEN_AGE: Duration = Duration::from_secs(1);

/// In the audit trail, for the changes that anybody can cause.
pub(super) const ANONYMOUS: &str = "anonymous";

type Hashing = Box<dyn FnOnce() + Send>;

pub struct Identity {
    service: Arc<Service>,
    /// Where clients sign in, for the answer to who has no token.
    uri: String,
    /// To the thread that hashes, which ends with this.
    hashing: SyncSender<Hashing>,
    failures: Mutex<BTreeMap<String, u32>>,
    throttle: Mutex<Throttle>,
    pub(super) provider: ProviderLink,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("uri", &self.uri).finish_non_exhaustive()
    }
}

/// How somebody says who he is.
#[derive(Clone, Debug)]
pub enum Proof {
    /// `code` is for a user who has a second factor.
    Password {
        user: Option<Arc<User>>,
        password: String,
        code: Option<String>,
    },
    Token {
        token: String,
    },
    ApplicationCredential {
        credential: Option<Arc<ApplicationCredential>>,
        secret: String,
    },
}

/// What he wants a token for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// His default project, if he has one with a role in it.
    Default,
    Scope(Scope),
}

pub fn new_id() -> String {
    Uuid::new_v4().simple().to_string()
}

/// Returns the claims of a token that begins now, still without its user and scope.
pub(super) fn new_claims() -> Claims {
    let now = Service::now();
    Claims {
        user_id: String::new(),
        scope: Scope::Unscoped,
        methods: Vec::new(),
        issued_at: now,
        expires_at: Time(now.0 + LIFETIME_SECONDS * 1_000_000),
        audit_id: new_id(),
        application_credential_id: None,
    }
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], Fault> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled
        .map(|()| bytes)
        .map_err(|_| Fault::unavailable("The system's random number generator is unavailable. Try again."))
}

impl Identity {
    /// `uri`: `http://HOST:PORT/identity/v3`.
    pub fn new(service: Arc<Service>, uri: String) -> Identity {
        let (hashing, waiting) = sync_channel::<Hashing>(HASHES_WAITING);
        std::thread::spawn(move || waiting.into_iter().for_each(|hashing| hashing()));
        Identity {
            service,
            uri,
            hashing,
            failures: Mutex::default(),
            throttle: Mutex::default(),
            provider: ProviderLink::default(),
        }
    }

    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// Whether somebody can sign in.
    pub async fn has_begun(&self) -> Result<bool, Fault> {
        self.service.read(|state| state.get::<Domain>(DEFAULT_DOMAIN).is_some()).await
    }

    /// Makes the first administrator, unless somebody else was faster.
    pub async fn begin(&self, password: &str) -> Result<(), Fault> {
        let hash = self.hash(password.to_owned()).await?;
        let ids: NewIds = std::array::from_fn(|_| new_id());
        self.service.change(|draft| begin::begin(draft, &hash, &ids)).await?;
        Ok(())
    }

    /// Makes the user `admin` what he was at first, whoever has which role. Nobody is asked: it is for who has the machines. `host`: where he is.
    pub async fn restore_admin(&self, password: &str, host: &str) -> Result<(), Fault> {
        let hash = self.hash(password.to_owned()).await?;
        let ids: NewIds = std::array::from_fn(|_| new_id());
        let restored = self.service.change(|draft| {
            let description =
                format!("Restored on {host} by `ashlar identity restore-admin`, {} UTC", draft.now().text());
            begin::make_admin(draft, &hash, &description, &ids);
            Ok(())
        });
        restored.await?;
        Ok(())
    }

    /// Brings the rules of [`admins`] into force if the cluster has level 8. Returns whether they are.
    pub async fn confine_admins(&self) -> Result<bool, Fault> {
        while !self.service.look(admins::is_confined) {
            if self.service.level().await? < Level::EIGHT {
                return Ok(false);
            }
            let step = self.service.change(|draft| {
                admins::bring_into_force(draft);
                Ok(())
            });
            on_behalf_of("itself".to_owned(), step).await?;
        }
        Ok(true)
    }

    /// Changes users, projects or roles, unless that breaks the separation of duties or leaves no administrator.
    pub async fn change_as<T>(
        &self,
        by: &Access,
        mut make: impl FnMut(&mut Draft<'_>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        // A grant that is made at level 8 must never be taken for an older one.
        self.confine_admins().await?;
        let changed = self.change_for(&by.user.id, |draft| {
            let made = make(draft)?;
            admins::settle_widened(draft);
            // The caller may have lost a role since the request was admitted.
            let current = access::of(draft.state(), by.claims.clone(), draft.now());
            offices::check(draft, &current.ok_or_else(Fault::unauthorized)?)?;
            Ok((made, draft.keys().map(str::to_owned).collect::<Vec<String>>()))
        });
        let (made, records) = changed.await?.value;
        tracing::info!(by = by.user.name, ?records, "updated identity records");
        Ok(made)
    }

    /// Records a change under this user in the audit trail, where it then competes only with that user's entries.
    pub(super) async fn change_for<T>(
        &self,
        user_id: &str,
        make: impl FnMut(&mut Draft<'_>) -> Result<T, Fault>,
    ) -> Result<Changed<T>, ChangeError> {
        let user = self.service.look(|state| state.get::<User>(user_id).map(|user| audit_name(&user.name, user_id)));
        on_behalf_of(user.unwrap_or_else(|| ANONYMOUS.to_owned()), self.service.change(make)).await
    }

    async fn with_hasher<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Fault> {
        let (done, result) = oneshot::channel();
        let hashing = move || {
            if !done.is_closed() {
                // Who has given up meanwhile needs no answer.
                let _ = done.send(work());
            }
        };
        let sent = self.hashing.try_send(Box::new(hashing));
        sent.map_err(|_| Fault::new(429, "There are too many concurrent sign-ins. Try again."))?;
        result.await.map_err(|_| Fault::new(500, "The password could not be checked."))
    }

    /// A password or secret as it is kept.
    pub async fn hash(&self, password: String) -> Result<String, Fault> {
        if password.is_empty() || password.len() > password::BYTES_MAX {
            return Err(Fault::bad_request(format!(
                "Invalid input: a password must have 1 to {} bytes.",
                password::BYTES_MAX
            )));
        }
        let salt = random::<16>()?;
        self.with_hasher(move || password::hash(&password, &salt)).await
    }

    /// Whose token it is, as things are now.
    pub async fn access(&self, token: &str) -> Result<Access, Fault> {
        self.service.read(|state| look_up(state, token)).await?.ok_or_else(Fault::unauthorized)
    }

    /// S3. `from`: `None` where it came by no network. `who`: as whom `attempt` tries, in the request's words.
    pub async fn throttled<T>(
        &self,
        from: Option<IpAddr>,
        who: &str,
        attempt: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let Some(from) = from else { return attempt.await };
        let throttle = || self.throttle.lock().unwrap_or_else(PoisonError::into_inner);
        throttle().admit(Instant::now(), from, who)?;
        let result = attempt.await;
        match &result {
            Ok(_) => throttle().on_success(from, who),
            Err(Fault { code: 401, .. }) => throttle().on_failure(Instant::now(), from, who),
            Err(_) => {}
        }
        result
    }

    /// A new token. 401 for whatever is wrong, without saying what, and [`totp::CODE_REQUIRED`] if only a code is missing.
    pub async fn sign_in(&self, proof: Proof, wanted: Wanted) -> Result<(String, Access), Fault> {
        let mut claims = new_claims();
        match proof {
            Proof::Password { user, password, code } => {
                claims.user_id = self.check_password(user, password).await?;
                self.check_code(&claims.user_id, code.as_deref()).await?;
                claims.methods.push("password".to_owned());
                claims.methods.extend(code.map(|_| "totp".to_owned()));
            }
            Proof::Token { token } => {
                let old = self.access(&token).await?.claims;
                // Otherwise one could be renewed for ever, and one of an application credential would reach further than that.
                if old.application_credential_id.is_some() && wanted != Wanted::Scope(old.scope.clone()) {
                    return Err(Fault::unauthorized());
                }
                claims =
                    Claims { issued_at: claims.issued_at, audit_id: claims.audit_id, scope: Scope::Unscoped, ..old };
                if !claims.methods.iter().any(|method| method == "token") {
                    claims.methods.push("token".to_owned());
                }
            }
            Proof::ApplicationCredential { credential, secret } => {
                let hash = credential.as_ref().map(|one| one.secret.clone());
                let is_right = self.with_hasher(move || password::is_right(&secret, hash.as_deref())).await?;
                let credential = credential.filter(|_| is_right).ok_or_else(Fault::unauthorized)?;
                if wanted != Wanted::Default {
                    return Err(Fault::unauthorized());
                }
                claims.user_id.clone_from(&credential.user_id);
                claims.methods.push("application_credential".to_owned());
                claims.application_credential_id = Some(credential.id.clone());
                claims.scope = Scope::Project(credential.project_id.clone());
            }
        }
        self.give_token(claims, wanted).await
    }

    pub(super) async fn give_token(&self, mut claims: Claims, wanted: Wanted) -> Result<(String, Access), Fault> {
        renew_key(&self.service).await?;
        let now = Service::now();
        let given = self.service.read(|state| {
            if claims.application_credential_id.is_none() {
                claims.scope = match wanted {
                    Wanted::Scope(scope) => scope,
                    Wanted::Default => default_scope(state, &claims.user_id),
                };
            }
            let key = token::signing_key(state, now)?;
            let token = key.sign(&claims);
            Some((token, access::of(state, claims, now)?))
        });
        let (token, access) = given.await?.ok_or_else(Fault::unauthorized)?;
        if access.is_of_administrator() {
            let roles: Vec<&str> = access.roles.iter().map(|role| role.name.as_str()).collect();
            tracing::info!(user = access.user.name, ?roles, "an administrator has signed in");
        }
        Ok((token, access))
    }

    /// Returns his id. The caller must also check any second factor.
    pub(super) async fn check_password(&self, user: Option<Arc<User>>, password: String) -> Result<String, Fault> {
        let is_locked =
            self.service.look(|state| user.as_ref().is_some_and(|user| totp::is_locked(state, user, Service::now())));
        // As long as for others: nobody learns who is locked.
        let hash = user.as_ref().filter(|_| !is_locked).and_then(|user| user.password.clone());
        let is_right = self.with_hasher(move || password::is_right(&password, hash.as_deref())).await?;
        let user = user.ok_or_else(Fault::unauthorized)?;
        if is_right {
            self.failures().remove(&user.id);
            return Ok(user.id.clone());
        }
        if !is_locked && self.count_failure(&user.id) {
            tracing::warn!(user = user.id, "temporarily locked a user after too many wrong passwords");
            let locked = self.service.change(|draft| {
                if let Some(user) = draft.state().get::<User>(&user.id) {
                    let (mut user, until) = ((**user).clone(), Time(draft.now().0 + LOCKED.0));
                    totp::set_lock(draft, &mut user, Some(until));
                    draft.put(&user);
                }
                Ok(())
            });
            on_behalf_of(ANONYMOUS.to_owned(), locked).await?;
        }
        Err(Fault::unauthorized())
    }

    fn failures(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, u32>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether it was one too many.
    fn count_failure(&self, user_id: &str) -> bool {
        let mut failures = self.failures();
        if failures.len() >= COUNTED_MAX && !failures.contains_key(user_id) {
            failures.pop_first();
        }
        let count = failures.entry(user_id.to_owned()).or_default();
        *count += 1;
        let is_too_many = *count >= FAILURES_MAX;
        if is_too_many {
            failures.remove(user_id);
        }
        is_too_many
    }

    /// A user who has a second factor must be signed in as `session`, or else the password alone could lock them out.
    pub async fn change_own_password(
        &self,
        user: Arc<User>,
        session: Option<&Claims>,
        original: String,
        fresh: String,
    ) -> Result<(), Fault> {
        let id = self.check_password(Some(user), original).await?;
        let is_signed_in = session.is_some_and(|it| it.user_id == id && it.application_credential_id.is_none());
        if !is_signed_in && self.has_factor(&id).await? {
            return Err(Fault::new(
                403,
                "This user has two-factor authentication, and must sign in to change the password.",
            ));
        }
        let hash = self.hash(fresh).await?;
        let changed = self.change_for(&id, |draft| {
            let mut user = draft.find::<User>(&id)?.clone();
            change::set_password(draft, &mut user, hash.clone());
            draft.put(&user);
            Ok(())
        });
        changed.await?;
        Ok(())
    }

    /// It is good for nothing from now on.
    pub async fn revoke(&self, claims: &Claims) -> Result<(), Fault> {
        let revoked = Revoked { id: claims.audit_id.clone(), expires_at: claims.expires_at };
        let done = self.change_for(&claims.user_id, |draft| {
            draft.put(&revoked);
            let now = draft.now();
            let past = draft.state().all::<Revoked>().filter(|one| one.expires_at < now).take(100);
            past.for_each(|one| draft.delete::<Revoked>(&one.id));
            Ok(())
        });
        done.await?;
        Ok(())
    }

    /// Fields as a client sent them, the password in them as a hash.
    pub async fn with_hashed_password(&self, mut fields: Fields) -> Result<Fields, Fault> {
        fields.0.remove(change::PASSWORD_HASH);
        if let Some(password) = fields.text("password")? {
            let hash = self.hash(password).await?;
            fields.0.insert(change::PASSWORD_HASH.to_owned(), hash.into());
        }
        Ok(fields)
    }

    async fn caller_of(&self, token: &str) -> Result<Caller, Fault> {
        if let Some(access) = self.service.read_lately(TOKEN_AGE, |state| look_up(state, token)).await? {
            return Ok(access.caller());
        }
        // It may be newer than what was read.
        self.access(token).await.map(|access| access.caller())
    }
}

/// One request in a week makes one.
async fn renew_key(service: &Service) -> Result<(), Fault> {
    let now = Service::now();
    if service.read(|state| token::signing_key(state, now).is_some()).await? {
        return Ok(());
    }
    let key = SigningKey::new(new_id(), &random::<32>()?, now);
    let made = service.change(|draft| {
        if token::signing_key(draft.state(), now).is_none() {
            draft.put(&key);
        }
        let spent = draft.state().all::<SigningKey>().filter(|key| key.is_spent(now));
        spent.for_each(|key| draft.delete::<SigningKey>(key.id()));
        Ok(())
    });
    made.await?;
    Ok(())
}

impl Service {
    /// By it the API shows other services for whom it goes on with something. It allows what he may do now.
    pub(super) async fn token_for(&self, user_id: &str, project_id: &str) -> Result<String, Fault> {
        renew_key(self).await?;
        let now = Service::now();
        let claims = Claims {
            user_id: user_id.to_owned(),
            scope: Scope::Project(project_id.to_owned()),
            methods: vec!["token".to_owned()],
            issued_at: now,
            expires_at: Time(now.0 + LIFETIME_SECONDS * 1_000_000),
            audit_id: new_id(),
            application_credential_id: None,
        };
        let token = self.read(|state| token::signing_key(state, now).map(|key| key.sign(&claims))).await?;
        token.ok_or_else(|| Fault::unavailable("There is no key to sign tokens with. Try again."))
    }
}

pub(super) fn look_up(state: &State, token: &str) -> Option<Access> {
    let now = Service::now();
    access::of(state, token::read(state, token, now)?, now)
}

pub(super) fn default_scope(state: &State, user_id: &str) -> Scope {
    let project = state.get::<User>(user_id).and_then(|user| user.default_project_id.clone()).map(Scope::Project);
    let has_role = |scope: &Scope| access::roles(state, user_id, scope).is_some_and(|roles| !roles.is_empty());
    project.filter(has_role).unwrap_or(Scope::Unscoped)
}

impl Authenticate for Identity {
    fn caller<'a>(&'a self, token: &'a str, service_token: Option<&'a str>) -> AuthFuture<'a> {
        Box::pin(async move {
            let caller = self.caller_of(token).await?;
            let has_service_token = match service_token {
                None => false,
                Some(token) => self.caller_of(token).await?.roles.iter().any(|role| role == "service"),
            };
            Ok(Caller { has_service_token, ..caller })
        })
    }

    fn uri(&self) -> String {
        self.uri.clone()
    }
}
