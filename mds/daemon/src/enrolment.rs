//! Signs certificates: for a host that shows a token, and for whoever has one that is still good. They last as long as this node's own.
//! E1: a certificate leaves only after its token's use is committed, on condition that the host's record is the one that was read. So at
//! most one party gets certificates for a token, and nobody slips past a revocation.
//! E2: of two who race with one token, neither wins (`ashlar_wire_control::claim`).

use crate::administrators::{SignIns, refusal};
use crate::caller::{Caller, Denial, Peer};
use crate::node_thread::NodeHandle;
use crate::witnesses::is_witness_host;
use crate::{ConfigError, MdsError, replacement};
use ashlar_trust::hosts::{CLAIMS, HOSTS, Host, JoinRefusal};
use ashlar_trust::replacement::{Phase, Replacement, Report};
use ashlar_trust::{
    Authority, Credentials, Fingerprint, HTTPS_CERTIFICATE, HttpsNames, Identity, Role, TrustError, unix_now, witness,
};
use ashlar_types::ClusterId;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::records::{Condition, RecordKey, RecordsChange, RecordsDelta};
use ashlar_wire_control::proto::enrolment_server::Enrolment;
use ashlar_wire_control::proto::{AuthorityRequest, Enrolled, FollowRequest, JoinRequest, RenewRequest, SignInRequest};
use ashlar_wire_control::{ControlClient, ControlClientError, FromReply, MetadataService, ReplyFuture, claim, records};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{Semaphore, watch};
use tonic::service::Interceptor;
use tonic::{Request, Response, Status};

/// Anybody may send one, so they are small and few.
pub(crate) const REQUEST_BYTES_MAX: usize = 4096;
const JOINS_MAX: usize = 16;
const ANONYMOUS_CALLS_MAX: usize = 256;

/// Counts a call before its message is read: one connection can open any number of calls and never send theirs.
pub(crate) fn limit_anonymous_calls() -> impl Interceptor + Clone {
    let places = Arc::new(Semaphore::new(ANONYMOUS_CALLS_MAX));
    move |mut request: Request<()>| {
        if Caller::of(&request).is_anonymous() {
            let place = places.clone().try_acquire_owned();
            let place = place.map_err(|_| Status::unavailable("too many hosts are joining at once; try again"))?;
            request.extensions_mut().insert(Arc::new(place));
        }
        Ok(request)
    }
}

/// What a node of a secured cluster has on its disk.
pub(crate) struct Keys {
    pub(crate) credentials: Credentials,
    /// The CA that was used last. A witness has none.
    authority: Option<Mutex<Arc<Authority>>>,
}

impl Keys {
    pub(crate) fn load(path: &Path, cluster: Option<ClusterId>) -> Result<Keys, MdsError> {
        let credentials = Credentials::load(path)?;
        credentials.check_holder(Role::Mds, cluster, None)?;
        if witness::is_marked(path) {
            return Ok(Keys { credentials, authority: None });
        }
        // Another process of this host may replace the certificate and the key between the two reads.
        let find = || Authority::find(path, credentials.authority());
        let Some(authority) = find()?.map_or_else(find, |found| Ok(Some(found)))? else {
            let beside = Authority::path_beside(path);
            Authority::load(&beside)?;
            let reason = format!("the certificate is not signed by the CA in {}", beside.display());
            return Err(ConfigError { key: "credentials", reason }.into());
        };
        // After a long time off, before anybody sees the old one.
        if credentials.check_time(unix_now()).is_err() {
            credentials.renew_locally()?;
        }
        Ok(Keys { credentials, authority: Some(Mutex::new(Arc::new(authority))) })
    }

    /// Sends the caller to another node if this host lacks the key.
    fn authority(&self, wanted: Fingerprint) -> Result<Arc<Authority>, ControlError> {
        let last = self.authority.as_ref().ok_or(ControlError::NotLeader { leader: None })?;
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.fingerprint() != wanted {
            let found = Authority::find(self.credentials.path(), wanted).map_err(invalid)?;
            *last = Arc::new(found.ok_or(ControlError::NotLeader { leader: None })?);
        }
        Ok(last.clone())
    }

    /// Returns the CA that signs new certificates.
    fn signer(&self, replacement: Option<&Replacement>) -> Result<Arc<Authority>, ControlError> {
        let own = self.credentials.authority();
        let is_ahead = |it: &&Replacement| it.old_ca() == own && matches!(it.phase, Phase::Reissue | Phase::Distrust);
        self.authority(replacement.filter(is_ahead).map_or(own, Replacement::new_ca))
    }

    fn sign_https(&self, by: &Authority, caller: &Identity, request: &RenewRequest) -> Result<Enrolled, TrustError> {
        let names = HttpsNames::new(&request.https_names)?;
        let lifetime = self.credentials.certificate().lifetime();
        let issued = by.sign_https(caller.cluster, &names, &request.public_key, unix_now(), lifetime)?;
        tracing::info!(%caller, names = names.to_vec().join(","), "issued an HTTPS certificate");
        let certificates = [(HTTPS_CERTIFICATE.to_owned(), issued.certificate)].into();
        Ok(Enrolled { certificates, authority: issued.authority, ..Enrolled::default() })
    }

    fn sign(
        &self,
        by: &Authority,
        identity: &Identity,
        public_key: &[u8],
        into: &mut Enrolled,
    ) -> Result<(), TrustError> {
        let issued = by.sign(identity, public_key, unix_now(), self.credentials.certificate().lifetime())?;
        into.certificates.insert(identity.role.to_string(), issued.certificate);
        into.authority = issued.authority;
        Ok(())
    }
}

pub(crate) struct EnrolmentService {
    node: NodeHandle,
    keys: Keys,
    /// Reaches the leader with this node's credentials.
    client: ControlClient,
    joins: Semaphore,
    sign_ins: SignIns,
    /// Held while a report of a CA replacement is recorded, because all of them change one record.
    reports: tokio::sync::Mutex<()>,
    /// Whether the tokens that `ashlar init` printed are in the records.
    is_imported: watch::Receiver<bool>,
}

impl EnrolmentService {
    pub(crate) fn new(
        node: NodeHandle,
        keys: Keys,
        client: ControlClient,
        is_imported: watch::Receiver<bool>,
    ) -> EnrolmentService {
        let (joins, reports) = (Semaphore::new(JOINS_MAX), tokio::sync::Mutex::default());
        EnrolmentService { sign_ins: SignIns::new(node.clone()), node, keys, client, joins, reports, is_imported }
    }

    async fn redeem(&self, request: &JoinRequest) -> Result<Enrolled, ControlError> {
        let turn = self.joins.try_acquire().map_err(|_| ControlError::Busy)?;
        if !*self.is_imported.borrow() {
            return Err(ControlError::NotLeader { leader: self.node.published().borrow().leader.clone() });
        }
        let replacement = self.node.replacement();
        if replacement.as_ref().is_some_and(|it| it.stolen.is_some() && it.phase == Phase::Trust) {
            return Err(invalid("the CA's key is stolen, so all earlier tokens are void; see `ashlar ca status`"));
        }
        let unknown = || invalid(JoinRefusal::Unknown);
        let key = RecordKey::new(&format!("{HOSTS}{}", request.host)).map_err(|_| unknown())?;
        let read = |request| async { RecordsDelta::from_reply(self.ask(request).await?).map_err(|_| unknown()) };
        let record = records::get_with(read, key.as_str()).await?.ok_or_else(unknown)?;
        let mut host: Host = serde_json::from_slice(&record.value).map_err(|_| unknown())?;

        let public_key = |role: Role| request.public_keys.get(role.word()).map_or(&[][..], Vec::as_slice);
        let attempt = Fingerprint::of(&Role::ALL.map(public_key).concat());
        let is_unused = host.invitation.as_ref().is_some_and(|invitation| invitation.used_by.is_none());
        let roles = host.redeem(&request.secret, attempt, request.clock, unix_now()).map_err(invalid)?;
        if request.as_witness && !host.is_witness {
            return Err(invalid(JoinRefusal::NoWitness));
        }
        if std::mem::take(&mut host.has_diverged) && request.was_member {
            return Err(invalid(JoinRefusal::Diverged));
        }
        let signer = self.keys.signer(replacement.as_deref())?;
        let authority_pem = (roles.contains(&Role::Mds) && !host.is_witness).then(|| signer.to_pem());
        let mut enrolled = Enrolled { authority_pem, trusted: self.keys.credentials.trusted(), ..Enrolled::default() };
        let cluster = self.keys.credentials.identity().cluster;
        for role in roles {
            let identity = Identity { cluster, role, name: host.name.clone(), generation: host.generation };
            self.keys.sign(&signer, &identity, public_key(role), &mut enrolled).map_err(invalid)?;
        }

        // E2. Only the holder of a valid token gets here, and other hosts need not wait for it.
        drop(turn);
        let claim = format!("{CLAIMS}{}", host.name);
        if is_unused && !claim::is_uncontested(self, &claim, &request.secret, attempt).await.map_err(refusal)? {
            tracing::warn!(host = request.host, "two parties have presented one join token, and both are refused");
            return Err(invalid(
                "someone else has presented this token at the same time, so it is void and has admitted nobody; \
                 create a new one with `ashlar host add`, and paste it into `ashlar join -`",
            ));
        }

        // E1.
        let conditions = vec![Condition::At { key: key.clone(), revision: record.revision }];
        let put = vec![(key, serde_json::to_vec(&host).expect("our own structures have a JSON form"))];
        let change =
            RecordsChange { conditions, put, delete: vec![records::key(&claim).map_err(refusal)?], command: None };
        match self.ask(ControlRequest::RecordsChange(Box::new(change))).await {
            Err(ControlError::Conflict(_)) => Err(ControlError::Busy),
            changed => changed.map(|_| enrolled),
        }
    }

    async fn ask(&self, request: ControlRequest) -> Result<ControlReply, ControlError> {
        if !self.node.replacement().is_some_and(|it| it.stolen.is_some() && it.phase == Phase::Reissue) {
            return self.node.request(Caller::Enrolment, request).await.map_err(invalid)?;
        }
        // The leader may lack the new key until its own host has joined again.
        self.client.request(request).await.map_err(|error| match error {
            ControlClientError::Refused(refusal) => refusal,
            _ => ControlError::Busy,
        })
    }

    /// Admits a caller of one of `roles`, unless the key of its CA is stolen.
    fn admit(&self, caller: &Caller, roles: &[Role], what: &str) -> Result<Identity, Denial> {
        let identity = self.node.admit(caller)?.ok_or(Denial::NoCertificate)?.clone();
        caller.check_not_suspect(self.node.replacement().as_deref())?;
        if roles.contains(&identity.role) {
            Ok(identity)
        } else {
            Err(Denial::Forbidden { who: identity, what: what.into() })
        }
    }

    fn check_leader(&self) -> Result<(), ControlError> {
        self.node.published().borrow().check_leader()
    }

    async fn create_successor(&self) -> Result<Enrolled, ControlError> {
        self.check_leader()?;
        let own = self.keys.credentials.clone();
        let old = self.keys.authority(own.authority())?;
        let created = tokio::task::spawn_blocking(move || old.create_successor(own.identity().cluster, own.path()));
        Ok(with_json(&created.await.map_err(invalid)?.map_err(invalid)?))
    }

    async fn follow(&self, peer: &Peer, request: &FollowRequest) -> Result<Enrolled, ControlError> {
        self.check_leader()?;
        let Some(replacement) = self.node.replacement() else { return Ok(Enrolled::default()) };
        if request.report.is_empty() {
            if replacement.is_finished() && request.settled_on == replacement.new_ca().0 {
                return Ok(Enrolled::default());
            }
            // Every daemon asks, and the lists grow with the cluster.
            let begun = Replacement::begin(replacement.certificates.clone(), replacement.stolen.clone(), 0);
            return Ok(with_json(&Replacement { phase: replacement.phase, ..begun }));
        }
        let report: Report = serde_json::from_slice(&request.report).map_err(invalid)?;
        let host = &peer.certificate.identity.name;
        let awaited = replacement.waiting.get(host);
        if awaited.map_or(!replacement.done.contains_key(host), |roles| !roles.is_disjoint(&report.roles)) {
            let _turn = self.reports.lock().await;
            replacement::record_report(&self.node, host, &report).await?;
        }
        Ok(Enrolled::default())
    }
}

impl MetadataService for EnrolmentService {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        Box::pin(async move { self.ask(request).await.map_err(ControlClientError::Refused) })
    }
}

#[tonic::async_trait]
impl Enrolment for EnrolmentService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<Enrolled>, Status> {
        if !matches!(Caller::of(&request), Caller::Newcomer | Caller::Certified(_)) {
            return Err(Status::unauthenticated("a token is accepted over TLS only"));
        }
        let enrolled = self.redeem(request.get_ref()).await;
        Ok(answer(enrolled.inspect(|_| tracing::info!(host = request.get_ref().host, "a host has joined"))))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<Enrolled>, Status> {
        // A node that has not heard of a revocation yet does no harm: the new certificate is of the same generation.
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let identity = match request.https_names.is_empty() {
            true => self.admit(&caller, &Role::ALL, "renew a certificate")?,
            // The holder of such a certificate can pose as the volume API and collect passwords.
            false => self.admit(&caller, &[Role::Api, Role::Admin], "request an HTTPS certificate")?,
        };
        Ok(answer(self.keys.signer(self.node.replacement().as_deref()).and_then(|signer| {
            if !request.https_names.is_empty() {
                return self.keys.sign_https(&signer, &identity, &request).map_err(invalid);
            }
            let mut enrolled = Enrolled::default();
            self.keys.sign(&signer, &identity, &request.public_key, &mut enrolled).map(|()| enrolled).map_err(invalid)
        })))
    }

    async fn sign_in(&self, request: Request<SignInRequest>) -> Result<Response<Enrolled>, Status> {
        let caller = Caller::of(&request);
        self.admit(&caller, &[Role::Api], "sign in an administrator")?;
        let Caller::Certified(api) = &caller else { return Err(Denial::NoCertificate.into()) };
        let ticket = self.sign_ins.sign_in(api, request.into_inner()).await;
        Ok(answer(ticket.map(|ticket| Enrolled { ticket: ticket.map(|ticket| ticket.0), ..Enrolled::default() })))
    }

    async fn create_authority(&self, request: Request<AuthorityRequest>) -> Result<Response<Enrolled>, Status> {
        self.admit(&Caller::of(&request), &[Role::Admin], "replace the CA")?;
        Ok(answer(self.create_successor().await))
    }

    async fn fetch_authority(&self, request: Request<AuthorityRequest>) -> Result<Response<Enrolled>, Status> {
        let caller = self.admit(&Caller::of(&request), &[Role::Mds], "fetch the CA's key")?;
        // A node that knows of the replacement also knows of all revocations before it.
        let replacement = self.node.replacement().filter(|it| it.stolen.is_none() && !it.is_finished());
        let name = caller.name.clone();
        match self.node.inspect(move |state| is_witness_host(state, name.as_str())).await {
            Some(false) => {}
            Some(true) => return Err(Denial::Forbidden { who: caller, what: "fetch the CA's key".into() }.into()),
            None => return Ok(answer(Err(ControlError::Busy))),
        }
        let wanted = replacement.map(|it| it.new_ca()).ok_or(ControlError::NotLeader { leader: None });
        Ok(answer(wanted.and_then(|wanted| self.keys.authority(wanted)).map(|authority| {
            tracing::info!(%caller, "sent the new CA's key to a metadata host");
            Enrolled { authority_pem: Some(authority.to_pem()), ..Enrolled::default() }
        })))
    }

    async fn follow_replacement(&self, request: Request<FollowRequest>) -> Result<Response<Enrolled>, Status> {
        let caller = Caller::of(&request);
        self.node.admit(&caller)?;
        let Caller::Certified(peer) = &caller else { return Err(Denial::NoCertificate.into()) };
        // The refusal makes the host connect again, and so prove that its new certificate works.
        if let Ok(report) = serde_json::from_slice::<Report>(&request.get_ref().report)
            && report.phase > Phase::Trust
            && report.authority != peer.issuer
        {
            return Err(Denial::Replaced(peer.certificate.identity.clone()).into());
        }
        Ok(answer(self.follow(peer, request.get_ref()).await))
    }
}

fn with_json(value: &impl serde::Serialize) -> Enrolled {
    let replacement = serde_json::to_vec(value).expect("our own structures have a JSON form");
    Enrolled { replacement, ..Enrolled::default() }
}

fn answer(result: Result<Enrolled, ControlError>) -> Response<Enrolled> {
    Response::new(result.unwrap_or_else(|error| Enrolled { error: Some(error.into()), ..Enrolled::default() }))
}

fn invalid(reason: impl std::fmt::Display) -> ControlError {
    ControlError::Invalid(reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_calls_are_few_at_a_time_and_keep_no_other_caller_out() {
        let mut limit = limit_anonymous_calls();
        let mut call = |caller: Caller| {
            let mut request = Request::new(());
            request.extensions_mut().insert(caller);
            limit.call(request).ok()
        };
        let open: Vec<_> = (0..1000).filter_map(|_| call(Caller::Newcomer)).collect();
        assert_eq!(open.len(), ANONYMOUS_CALLS_MAX);
        assert!(call(Caller::Plaintext([127, 0, 0, 1].into())).is_some());
        drop(open);
        assert!(call(Caller::Newcomer).is_some());
    }
}
