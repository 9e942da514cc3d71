//! Who is at the other end of a connection, and whether the cluster still accepts them. Connections outlive certificates and revocations,
//! so that is asked for each request and each message of a stream.

use ashlar_mds_core::state::ClusterState;
use ashlar_trust::hosts::{HOSTS, Host, PREFIX, REVOKED};
use ashlar_trust::replacement::{RECORD, Replacement};
use ashlar_trust::{Certificate, Credentials, Distrust, Fingerprint, Identity, Role, unix_now};
use ashlar_types::Revision;
use ashlar_types::control::ControlRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use tonic::{Request, Status};

/// Shown as `admin:NAME`.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    Certified(Arc<Peer>),
    /// Without TLS, at a node that allows that: may do everything.
    Plaintext(IpAddr),
    /// With TLS and without a certificate: may show a token.
    Newcomer,
    /// Without TLS, at a node that requires it: is told so.
    Stranger,
    /// The node itself, which looks up tickets and tokens, and uses up a token.
    Enrolment,
    /// The node itself, which carries out the plan of `ashlar init`.
    Init,
    /// The node itself, which backs up the metadata on a schedule.
    Schedule,
    /// The node itself, which creates and rewraps the keys of volumes.
    Keys,
    /// The node itself, which advances a CA replacement.
    Replacement,
    /// The node itself, which records where daemons run.
    Health,
}

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) certificate: Certificate,
    pub(crate) issuer: Fingerprint,
    /// This node's credentials, which say whether the issuer is still trusted.
    pub(crate) own: Credentials,
    /// The user whose ticket gives this request the `admin` role.
    pub(crate) administrator: Option<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Denial {
    #[error(
        "this cluster requires a certificate: use --cluster DIR or $ASHLAR_CREDENTIALS for a command, or set \
         `credentials` for a daemon"
    )]
    NoCertificate,
    #[error(transparent)]
    OutOfDate(Distrust),
    #[error("the certificate of {0} is revoked; its host needs a new token and `ashlar join`")]
    Revoked(Identity),
    #[error("the certificate of {0} is from a CA that has been replaced; its host needs a new token and `ashlar join`")]
    Replaced(Identity),
    #[error(
        "the certificate of {0} is from a CA whose key is stolen, and cannot get certificates or change hosts; see \
         `ashlar ca status`"
    )]
    Stolen(Identity),
    #[error("{who} is not allowed to {what}")]
    Forbidden { who: Identity, what: String },
}

impl From<Denial> for Status {
    fn from(denial: Denial) -> Status {
        match denial {
            Denial::Forbidden { .. } => Status::permission_denied(denial.to_string()),
            // The client connects again, with the certificate that it has by now.
            _ => Status::unauthenticated(denial.to_string()),
        }
    }
}

/// What the records say about certificates that are no longer good.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Revocations {
    /// The lowest generation that is accepted, by name.
    generations: Arc<BTreeMap<String, u64>>,
    /// The latest CA replacement, with the revision of its record.
    replacement: Option<(Revision, Arc<Replacement>)>,
}

impl Revocations {
    pub(crate) fn of(state: &ClusterState, before: &Revocations) -> Revocations {
        let names = state.records_below(REVOKED).map(|(name, record)| (name.to_owned(), lowest(&record.value)));
        // This runs for every log entry, so an unchanged record is not parsed again.
        let replacement = state.record(RECORD).and_then(|record| match &before.replacement {
            Some((revision, _)) if *revision == record.revision => before.replacement.clone(),
            _ => Some((record.revision, Arc::new(serde_json::from_slice(&record.value).ok()?))),
        });
        Revocations { generations: Arc::new(names.collect()), replacement }
    }

    pub(crate) fn replacement(&self) -> Option<Arc<Replacement>> {
        self.replacement.as_ref().map(|(_, replacement)| replacement.clone())
    }
}

/// The hosts that were revoked and have not joined again.
pub(crate) fn revoked_hosts(state: &ClusterState) -> BTreeSet<String> {
    let has_joined = |name: &str| {
        let record = state.record(&format!("{HOSTS}{name}"));
        record
            .is_some_and(|record| serde_json::from_slice(&record.value).is_ok_and(|host: Host| !host.roles.is_empty()))
    };
    state.records_below(REVOKED).filter(|(name, _)| !has_joined(name)).map(|(name, _)| name.to_owned()).collect()
}

/// A revocation that is not readable lets nobody in.
fn lowest(value: &[u8]) -> u64 {
    serde_json::from_slice(value).unwrap_or(u64::MAX)
}

/// Before the call's message is read: who has proved nothing gets no memory for it.
pub(crate) fn turn_strangers_away(request: Request<()>) -> Result<Request<()>, Status> {
    if Caller::of(&request).is_anonymous() { Err(Denial::NoCertificate.into()) } else { Ok(request) }
}

impl Caller {
    pub(crate) fn of<T>(request: &Request<T>) -> Caller {
        request.extensions().get().cloned().unwrap_or(Caller::Stranger)
    }

    /// The name for the audit trail. Only callers that authenticate users may name one.
    pub(crate) fn audit_name(&self, user: Option<String>) -> String {
        let has_users = match self {
            Caller::Certified(peer) if peer.administrator.is_some() => false,
            Caller::Certified(peer) => matches!(peer.certificate.identity.role, Role::Api | Role::Admin),
            other => matches!(other, Caller::Plaintext(_)),
        };
        user.filter(|_| has_users).map_or_else(|| self.to_string(), |user| format!("{self} for {user}"))
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self, Caller::Newcomer | Caller::Stranger)
    }

    /// `None`: somebody to whom no rule applies.
    pub(crate) fn admit(&self, revocations: &Revocations) -> Result<Option<&Identity>, Denial> {
        let Peer { certificate, issuer, own, .. } = match self {
            Caller::Plaintext(_)
            | Caller::Enrolment
            | Caller::Init
            | Caller::Schedule
            | Caller::Keys
            | Caller::Replacement
            | Caller::Health => {
                return Ok(None);
            }
            Caller::Newcomer | Caller::Stranger => return Err(Denial::NoCertificate),
            Caller::Certified(peer) => &**peer,
        };
        certificate.check_time(unix_now()).map_err(Denial::OutOfDate)?;
        let identity = &certificate.identity;
        if !own.trusts(*issuer) {
            return Err(Denial::Replaced(identity.clone()));
        }
        match revocations.generations.get(identity.name.as_str()) {
            Some(lowest) if identity.generation < *lowest => Err(Denial::Revoked(identity.clone())),
            _ => Ok(Some(identity)),
        }
    }

    /// Refuses a caller whose certificate a thief of the CA's key could have made.
    pub(crate) fn check_not_suspect(&self, replacement: Option<&Replacement>) -> Result<(), Denial> {
        match (self, replacement) {
            (Caller::Certified(peer), Some(replacement)) if replacement.suspects(peer.issuer) => {
                Err(Denial::Stolen(peer.certificate.identity.clone()))
            }
            _ => Ok(()),
        }
    }

    /// After a theft, the old CA's certificates may not create tokens or end the restrictions. They may still steer the
    /// replacement, because the operator has no other certificate in its first phase.
    pub(crate) fn check_trust_change(&self, request: &ControlRequest, revocations: &Revocations) -> Result<(), Denial> {
        let ControlRequest::RecordsChange(change) = request else { return Ok(()) };
        let keeps_restrictions = |value: &[u8]| {
            serde_json::from_slice(value).is_ok_and(|next: Replacement| match self {
                Caller::Certified(peer) => next.suspects(peer.issuer),
                _ => true,
            })
        };
        let put = change.put.iter().filter(|(key, value)| key.as_str() != RECORD || !keeps_restrictions(value));
        match put.map(|(key, _)| key).chain(&change.delete).any(|key| key.as_str().starts_with(PREFIX)) {
            true => self.check_not_suspect(revocations.replacement().as_deref()),
            false => Ok(()),
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Certified(peer) => match &peer.administrator {
                Some(user) => write!(f, "dashboard:{} for {user}", peer.certificate.identity.name),
                None => peer.certificate.identity.fmt(f),
            },
            Caller::Plaintext(from) => from.fmt(f),
            Caller::Newcomer | Caller::Stranger => f.write_str("anonymous"),
            Caller::Enrolment => f.write_str("join"),
            Caller::Init => f.write_str("init"),
            Caller::Schedule => f.write_str("schedule"),
            Caller::Keys => f.write_str("keys"),
            Caller::Replacement => f.write_str("ca"),
            Caller::Health => f.write_str("health"),
        }
    }
}
