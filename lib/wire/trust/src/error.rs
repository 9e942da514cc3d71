//! What is wrong with a certificate, or with the files of this process.

use crate::{Identity, Role};
use ashlar_types::{ClusterId, rounded_duration};
use rustls::{CertificateError, OtherError};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Why a certificate is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Distrust {
    #[error("the certificate does not belong to an Ashlar cluster")]
    Unreadable,
    #[error("the certificate belongs to cluster {found}, not to {expected}; check the address and the credentials")]
    ForeignCluster { found: ClusterId, expected: ClusterId },
    #[error("the certificate of {holder} is not signed by the CA that is trusted here ({cause:?})")]
    WrongAuthority { holder: Box<Identity>, cause: webpki::Error },
    #[error("the certificate belongs to {holder}, but the role {expected} is needed")]
    WrongRole { holder: Identity, expected: Role },
    #[error("the certificate belongs to {holder}, but the name {expected:?} is needed")]
    WrongName { holder: Identity, expected: String },
    #[error(
        "the certificate of {holder} expired {} ago; if the clock is right, its host needs a new token and `ashlar join`",
        rounded_duration(*.seconds)
    )]
    Expired { holder: Identity, seconds: u64 },
    #[error("the certificate of {holder} was issued {} in the future; set the clock", rounded_duration(*.seconds))]
    NotYetValid { holder: Identity, seconds: u64 },
}

impl Distrust {
    /// Why this side broke a handshake off, if a certificate was the reason.
    pub fn of(error: &rustls::Error) -> Option<&Distrust> {
        match error {
            rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) => cause.downcast_ref(),
            _ => None,
        }
    }
}

impl From<Distrust> for rustls::Error {
    fn from(distrust: Distrust) -> rustls::Error {
        CertificateError::Other(OtherError(Arc::new(distrust))).into()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{} holds a private key and is open to all users; run `chmod o=` on it", path.display())]
    Exposed { path: PathBuf },
    #[error("{} is damaged: it lacks {lacks}", path.display())]
    Damaged { path: PathBuf, lacks: &'static str },
    #[error("{}: {source}", path.display())]
    Unfit { path: PathBuf, source: Box<Distrust> },
    #[error("a public key must be an uncompressed point of the curve P-256")]
    PublicKey,
    #[error("{0:?} is not a host name or an IP address; write it without a scheme, port, brackets or wildcard")]
    HttpsName(String),
    #[error("an HTTPS certificate must have 1 to {count_max} names, with at most {bytes_max} bytes in total")]
    HttpsNameCount { count_max: usize, bytes_max: usize },
    #[error("cannot create a key or a certificate: {0}")]
    Make(#[from] rcgen::Error),
    #[error("cannot get random numbers from the system")]
    Random,
}
