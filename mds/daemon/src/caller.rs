//! Who is at the other end of a connection, and whether the cluster still accepts them. Connections outlive certificates and revocations,
//! so that is asked for each request and each message of a stream.

use ashlar_mds_core::state::ClusterState;
use ashlar_trust::hosts::{HOSTS, Host, REVOKED};
use ashlar_trust::{Certificate, Distrust, Identity, Role, unix_now};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use tonic::{Request, Status};

/// Shown as `admin:NAME`.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    Certified(Arc<Certificate>),
    /// Without TLS, at a node that allows that: may do everything.
    Plaintext(IpAddr),
    /// With TLS and without a certificate: may show a token.
    Newcomer,
    /// Without TLS, at a node that requires it: is told so.
    Stranger,
    /// The node itself, which looks up and uses up a token.
    Enrolment,
    /// The node itself, which carries out the plan of `ashlar init`.
    Init,
    /// The node itself, which backs up the metadata on a schedule.
    Schedule,
    /// The node itself, which creates and rewraps the keys of volumes.
    Keys,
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

/// The lowest generation that is accepted, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Revocations(Arc<BTreeMap<String, u64>>);

impl Revocations {
    pub(crate) fn of(state: &ClusterState) -> Revocations {
        let names = state.records_below(REVOKED).map(|(name, record)| (name.to_owned(), lowest(&record.value)));
        Revocations(Arc::new(names.collect()))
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
            Caller::Certified(certificate) => matches!(certificate.identity.role, Role::Api | Role::Admin),
            other => matches!(other, Caller::Plaintext(_)),
        };
        user.filter(|_| has_users).map_or_else(|| self.to_string(), |user| format!("{self} for {user}"))
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self, Caller::Newcomer | Caller::Stranger)
    }

    /// `None`: somebody to whom no rule applies.
    pub(crate) fn admit(&self, revocations: &Revocations) -> Result<Option<&Identity>, Denial> {
        let certificate = match self {
            Caller::Plaintext(_) | Caller::Enrolment | Caller::Init | Caller::Schedule | Caller::Keys => {
                return Ok(None);
            }
            Caller::Newcomer | Caller::Stranger => return Err(Denial::NoCertificate),
            Caller::Certified(certificate) => certificate,
        };
        certificate.check_time(unix_now()).map_err(Denial::OutOfDate)?;
        let identity = &certificate.identity;
        match revocations.0.get(identity.name.as_str()) {
            Some(lowest) if identity.generation < *lowest => Err(Denial::Revoked(identity.clone())),
            _ => Ok(Some(identity)),
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Certified(certificate) => certificate.identity.fmt(f),
            Caller::Plaintext(from) => from.fmt(f),
            Caller::Newcomer | Caller::Stranger => f.write_str("anonymous"),
            Caller::Enrolment => f.write_str("join"),
            Caller::Init => f.write_str("init"),
            Caller::Schedule => f.write_str("schedule"),
            Caller::Keys => f.write_str("keys"),
        }
    }
}
