//! How a host gets its certificates: the first ones by a token, each later one by the one before.

use super::nodes::Nodes;
use super::{Attempt, ControlClient, ControlClientError, DEADLINE};
use crate::proto::enrolment_client::EnrolmentClient;
use crate::{LockoutNotice, Security, proto};
use ashlar_trust::administrators::{self, PASSWORD_BYTES_MAX, Ticket};
use ashlar_trust::{
    Authority, Credentials, Fingerprint, HTTPS_CERTIFICATE, HttpsNames, Issued, JoinToken, Key, Role, TrustError,
    unix_now,
};
use ashlar_types::BoxFuture;
use ashlar_types::control::ControlError;
use ashlar_types::records::RecordKey;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks at a certificate's age, and so between two attempts to renew it.
const RENEWAL_PERIOD_MAX: Duration = Duration::from_secs(60);
const NOTICE_PERIOD: Duration = Duration::from_secs(2);
const RENEWAL_PERIOD_MIN: Duration = Duration::from_millis(200);

/// What a joining host says about itself, so that the cluster can refuse a mistake before the token is used up.
#[derive(Clone, Copy, Debug, Default)]
pub struct Applicant {
    /// Refuses any token but a witness's.
    pub as_witness: bool,
    /// Whether the host's directory is from an earlier join.
    pub was_member: bool,
}

/// What a token was good for.
#[derive(Debug)]
pub struct Joined {
    pub roles: Vec<(Role, Key, Issued)>,
    /// With the role mds, except for a witness.
    pub authority: Option<Authority>,
}

#[derive(Clone)]
pub(super) enum Question {
    Join(proto::JoinRequest),
    Renew(proto::RenewRequest),
    CreateAuthority,
    FetchAuthority,
    Follow(proto::FollowRequest),
    SignIn(proto::SignInRequest),
}

impl ControlClient {
    /// Uses a token up. `clock`: this host's time, in seconds since 1970.
    pub async fn join(token: &JoinToken, clock: u64) -> Result<Joined, ControlClientError> {
        let keys = Role::ALL.into_iter().map(|role| Ok((role, Key::generate()?)));
        ControlClient::join_with_keys(token, keys.collect::<Result<_, TrustError>>()?, clock).await
    }

    /// Joins with one key for each role, since only the cluster knows which roles the token grants. Until the token
    /// expires, the call can be repeated with the same keys and with no others.
    pub async fn join_with_keys(
        token: &JoinToken,
        keys: Vec<(Role, Key)>,
        clock: u64,
    ) -> Result<Joined, ControlClientError> {
        Ok(ControlClient::join_with_trust(token, keys, clock, Applicant::default()).await?.0)
    }

    /// Like [`ControlClient::join_with_keys`], and also returns the certificates of the CAs to trust, for
    /// [`Credentials::save_trusting`].
    pub async fn join_with_trust(
        token: &JoinToken,
        keys: Vec<(Role, Key)>,
        clock: u64,
        applicant: Applicant,
    ) -> Result<(Joined, Vec<Vec<u8>>), ControlClientError> {
        let nodes = Arc::new(Nodes::new(token.mds.clone(), Security::Joining(token.clone()))?);
        let client = ControlClient { nodes, interest: crate::Interest::All };
        let question = Question::Join(proto::JoinRequest {
            host: token.host.to_string(),
            secret: token.secret.to_vec(),
            clock,
            as_witness: applicant.as_witness,
            was_member: applicant.was_member,
            public_keys: keys.iter().map(|(role, key)| (role.to_string(), key.public().to_vec())).collect(),
        });
        let answer = client.enrol(question, DEADLINE).await?;
        let authority = answer.authority_pem.as_ref().map(|pem| Authority::from_pem(Path::new("the CA"), pem));
        let roles = keys.into_iter().filter_map(|(role, key)| Some((role, key, issued(&answer, role)?)));
        Ok((Joined { roles: roles.collect(), authority: authority.transpose()? }, answer.trusted))
    }

    /// Puts a new key and certificate into the file of this client's credentials, if it has any.
    pub fn renew(&self) -> BoxFuture<'_, Result<(), ControlClientError>> {
        Box::pin(async move {
            let Some(credentials) = self.credentials().cloned() else { return Ok(()) };
            let local = credentials.clone();
            if aside(move || local.renew_locally()).await? {
                return Ok(());
            }
            let key = Key::generate()?;
            let issued = self.request_certificate(&key, credentials.identity().role).await?;
            let issuer = Fingerprint::of(&issued.authority);
            let file = credentials.clone();
            if aside(move || file.replace_certificate(issuer, &key, &issued)).await? {
                return Ok(());
            }
            // The CA is being replaced, which gives the file a new certificate too.
            self.follow_replacement().await?;
            let changing = || ControlError::Unavailable("the cluster's CA is changing; try again".into());
            if credentials.authority() == issuer { Ok(()) } else { Err(changing().into()) }
        })
    }

    pub(super) async fn request_certificate(&self, key: &Key, role: Role) -> Result<Issued, ControlClientError> {
        let question =
            Question::Renew(proto::RenewRequest { public_key: key.public().to_vec(), https_names: Vec::new() });
        let answer = self.enrol(question, DEADLINE).await?;
        let missing = || ControlError::Invalid("the metadata service sent no certificate for this role".into());
        Ok(issued(&answer, role).ok_or_else(missing)?)
    }

    /// Requests an HTTPS server certificate for `key` from the cluster's CA. Requires the role api or admin.
    pub async fn https_certificate(&self, key: &Key, names: &HttpsNames) -> Result<Issued, ControlClientError> {
        let request = proto::RenewRequest { public_key: key.public().to_vec(), https_names: names.to_vec() };
        let question = Question::Renew(request);
        let mut answer = self.enrol(question, DEADLINE).await?;
        let missing = || ControlClientError::missing("an HTTPS certificate");
        let certificate = answer.certificates.remove(HTTPS_CERTIFICATE).ok_or_else(missing)?;
        Ok(Issued { certificate, authority: answer.authority })
    }

    /// Exchanges an administrator's password for a ticket. Requires the role api.
    ///
    /// Returns `None` if the user is no administrator, or the password is wrong.
    pub async fn sign_in(
        &self,
        domain: &str,
        user: &str,
        password: &str,
    ) -> Result<Option<Ticket>, ControlClientError> {
        if password.len() > PASSWORD_BYTES_MAX || administrators::key(domain, user).len() > RecordKey::BYTES_MAX {
            return Ok(None);
        }
        let request = proto::SignInRequest { domain: domain.into(), user: user.into(), password: password.into() };
        let question = Question::SignIn(request);
        Ok(self.enrol(question, DEADLINE).await?.ticket.map(Ticket))
    }

    /// Says whether it was due.
    pub async fn renew_if_due(&self) -> Result<bool, ControlClientError> {
        match self.credentials().is_some_and(|credentials| credentials.certificate().is_due(unix_now())) {
            true => self.renew().await.map(|()| true),
            false => Ok(false),
        }
    }

    /// A task for as long as a daemon runs. It renews the certificate, takes part in CA replacements, and reports
    /// when certificates are refused.
    pub fn keep_renewed(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(credentials) = self.credentials() else { return };
            tokio::join!(
                self.renew_when_due(credentials),
                self.clone().keep_following_replacements(),
                self.report_lockouts(credentials)
            );
        })
    }

    async fn report_lockouts(&self, credentials: &Credentials) {
        loop {
            self.nodes.distrusted.notified().await;
            for address in self.nodes.addresses() {
                if let Err(error) = LockoutNotice::of(credentials).send(&address).await {
                    tracing::debug!(address, %error, "cannot send a lockout notice to a metadata node");
                }
            }
            tokio::time::sleep(NOTICE_PERIOD).await;
        }
    }

    async fn renew_when_due(&self, credentials: &Credentials) {
        loop {
            let path = credentials.path().display();
            match self.renew_if_due().await {
                Ok(true) => tracing::info!(%path, "renewed the certificate"),
                Ok(false) => {}
                Err(error) => tracing::warn!(%path, %error, "cannot renew the certificate"),
            }
            let period = Duration::from_secs(credentials.certificate().lifetime()) / 20;
            tokio::time::sleep(period.clamp(RENEWAL_PERIOD_MIN, RENEWAL_PERIOD_MAX)).await;
        }
    }

    pub(super) fn enrol(
        &self,
        question: Question,
        limit: Duration,
    ) -> BoxFuture<'_, Result<proto::Enrolled, ControlClientError>> {
        Box::pin(async move { self.persist(limit, true, || self.attempt_enrolment(question.clone())).await })
    }

    async fn attempt_enrolment(&self, question: Question) -> Attempt<proto::Enrolled> {
        let (address, link) = match self.nodes.connect().await {
            (address, Ok(link)) => (address, link),
            (address, Err(error)) => return self.on_unconnected(address, error),
        };
        let mut client = EnrolmentClient::new(link.channel.clone());
        let answer = async {
            match question {
                Question::Join(request) => client.join(request).await,
                Question::Renew(request) => client.renew(request).await,
                Question::CreateAuthority => client.create_authority(proto::AuthorityRequest {}).await,
                Question::FetchAuthority => client.fetch_authority(proto::AuthorityRequest {}).await,
                Question::Follow(request) => client.follow_replacement(request).await,
                Question::SignIn(request) => client.sign_in(request).await,
            }
        };
        let answer = tokio::select! {
            biased;
            answer = answer => answer,
            () = self.abandoned(&address, &link, true) => return Attempt::Again,
        };
        let mut answer = match answer {
            Ok(answer) => answer.into_inner(),
            Err(status) => return self.on_status(address, status, true),
        };
        let error = answer.error.take().map(ControlError::try_from).transpose();
        self.judge(address, error.map(|error| error.map_or(Ok(answer), Err)), true)
    }
}

fn issued(answer: &proto::Enrolled, role: Role) -> Option<Issued> {
    Some(Issued { certificate: answer.certificates.get(role.word())?.clone(), authority: answer.authority.clone() })
}

/// A flush of the system's disk must not hold up the heartbeats on this thread.
pub(super) async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}
