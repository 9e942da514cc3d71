//! Signs certificates: for a host that shows a token, and for whoever has one that is still good. They last as long as this node's own.
//! E1: a certificate leaves only after its token's use is committed, on condition that the host's record is the one that was read. So of
//! two who race with one token one wins, and nobody slips past a revocation.

use crate::caller::{Caller, Denial};
use crate::node_thread::NodeHandle;
use crate::{ConfigError, MdsError};
use ashlar_trust::hosts::{HOSTS, Host, JoinRefusal};
use ashlar_trust::{
    Authority, Credentials, Fingerprint, HTTPS_CERTIFICATE, HttpsNames, Identity, Role, TrustError, unix_now,
};
use ashlar_types::ClusterId;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::records::{Condition, RecordKey, RecordsChange, RecordsDelta};
use ashlar_wire_control::proto::enrolment_server::Enrolment;
use ashlar_wire_control::proto::{Enrolled, JoinRequest, RenewRequest};
use ashlar_wire_control::{FromReply, records};
use std::path::Path;
use std::sync::Arc;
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
    authority: Authority,
}

impl Keys {
    pub(crate) fn load(path: &Path, cluster: Option<ClusterId>) -> Result<Keys, MdsError> {
        let credentials = Credentials::load(path)?;
        credentials.check_holder(Role::Mds, cluster, None)?;
        let beside = Authority::path_beside(path);
        let authority = Authority::load(&beside)?;
        if authority.fingerprint() != credentials.authority() {
            let reason = format!("the certificate is not signed by the CA in {}", beside.display());
            return Err(ConfigError { key: "credentials", reason }.into());
        }
        // After a long time off, before anybody sees the old one.
        if credentials.check_time(unix_now()).is_err() {
            credentials.renew_locally()?;
        }
        Ok(Keys { credentials, authority })
    }

    fn sign_https(&self, caller: &Identity, request: &RenewRequest) -> Result<Enrolled, TrustError> {
        let names = HttpsNames::new(&request.https_names)?;
        let lifetime = self.credentials.certificate().lifetime();
        let issued = self.authority.sign_https(caller.cluster, &names, &request.public_key, unix_now(), lifetime)?;
        tracing::info!(%caller, names = names.to_vec().join(","), "issued an HTTPS certificate");
        let certificates = [(HTTPS_CERTIFICATE.to_owned(), issued.certificate)].into();
        Ok(Enrolled { certificates, authority: issued.authority, ..Enrolled::default() })
    }

    fn sign(&self, identity: &Identity, public_key: &[u8], into: &mut Enrolled) -> Result<(), TrustError> {
        let issued =
            self.authority.sign(identity, public_key, unix_now(), self.credentials.certificate().lifetime())?;
        into.certificates.insert(identity.role.to_string(), issued.certificate);
        into.authority = issued.authority;
        Ok(())
    }
}

pub(crate) struct EnrolmentService {
    node: NodeHandle,
    keys: Keys,
    joins: Semaphore,
    /// Whether the tokens that `ashlar init` printed are in the records.
    is_imported: watch::Receiver<bool>,
}

impl EnrolmentService {
    pub(crate) fn new(node: NodeHandle, keys: Keys, is_imported: watch::Receiver<bool>) -> EnrolmentService {
        EnrolmentService { node, keys, joins: Semaphore::new(JOINS_MAX), is_imported }
    }

    async fn redeem(&self, request: &JoinRequest) -> Result<Enrolled, ControlError> {
        let _turn = self.joins.try_acquire().map_err(|_| ControlError::Busy)?;
        if !*self.is_imported.borrow() {
            return Err(ControlError::NotLeader { leader: self.node.published().borrow().leader.clone() });
        }
        let unknown = || invalid(JoinRefusal::Unknown);
        let key = RecordKey::new(&format!("{HOSTS}{}", request.host)).map_err(|_| unknown())?;
        let read = |request| async { RecordsDelta::from_reply(self.ask(request).await?).map_err(|_| unknown()) };
        let record = records::get_with(read, key.as_str()).await?.ok_or_else(unknown)?;
        let mut host: Host = serde_json::from_slice(&record.value).map_err(|_| unknown())?;

        let public_key = |role: Role| request.public_keys.get(role.word()).map_or(&[][..], Vec::as_slice);
        let attempt = Fingerprint::of(&Role::ALL.map(public_key).concat());
        let roles = host.redeem(&request.secret, attempt, request.clock, unix_now()).map_err(invalid)?;
        let authority_pem = roles.contains(&Role::Mds).then(|| self.keys.authority.to_pem());
        let mut enrolled = Enrolled { authority_pem, ..Enrolled::default() };
        let cluster = self.keys.credentials.identity().cluster;
        for role in roles {
            let identity = Identity { cluster, role, name: host.name.clone(), generation: host.generation };
            self.keys.sign(&identity, public_key(role), &mut enrolled).map_err(invalid)?;
        }

        // E1.
        let conditions = vec![Condition::At { key: key.clone(), revision: record.revision }];
        let put = vec![(key, serde_json::to_vec(&host).expect("our own structures have a JSON form"))];
        let change = RecordsChange { conditions, put, ..RecordsChange::default() };
        match self.ask(ControlRequest::RecordsChange(Box::new(change))).await {
            Err(ControlError::Conflict(_)) => Err(ControlError::Busy),
            changed => changed.map(|_| enrolled),
        }
    }

    async fn ask(&self, request: ControlRequest) -> Result<ControlReply, ControlError> {
        self.node.request(Caller::Enrolment, request).await.map_err(invalid)?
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
        let caller = Caller::of(&request);
        let identity = self.node.admit(&caller)?.ok_or(Denial::NoCertificate)?;
        if !request.get_ref().https_names.is_empty() {
            // The holder of such a certificate can pose as the volume API and collect passwords.
            if !matches!(identity.role, Role::Api | Role::Admin) {
                let what = "request an HTTPS certificate".into();
                return Err(Denial::Forbidden { who: identity.clone(), what }.into());
            }
            return Ok(answer(self.keys.sign_https(identity, request.get_ref()).map_err(invalid)));
        }
        let mut enrolled = Enrolled::default();
        let signed = self.keys.sign(identity, &request.get_ref().public_key, &mut enrolled);
        Ok(answer(signed.map(|()| enrolled).map_err(invalid)))
    }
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
