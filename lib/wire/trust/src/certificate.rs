//! What is read from an X.509 certificate. Times are seconds since 1970.

use crate::{Distrust, Identity};
use data_encoding::HEXLOWER;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::time::{SystemTime, UNIX_EPOCH};
use x509_cert::der::Decode;

/// A certificate is valid from so long before it was issued: a clock that is set to the wrong time zone shuts nobody out.
pub(crate) const BACKDATED: u64 = 24 * 60 * 60;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub identity: Identity,
    pub issued_at: u64,
    pub expires_at: u64,
}

impl Certificate {
    /// Of the other side of a connection whose handshake is done, and so verified. `None`: it showed none.
    pub fn of_peer(connection: &rustls::CommonState) -> Option<Certificate> {
        Certificate::parse(connection.peer_certificates()?.first()?).ok()
    }

    /// Reads without verifying.
    pub fn parse(der: &[u8]) -> Result<Certificate, Distrust> {
        let der = CertificateDer::from(der);
        let parsed = webpki::EndEntityCert::try_from(&der).map_err(|_| Distrust::Unreadable)?;
        let identity = parsed.valid_uri_names().find_map(Identity::from_uri).ok_or(Distrust::Unreadable)?;
        let (not_before, expires_at) = validity(&der).map_err(|_| Distrust::Unreadable)?;
        Ok(Certificate { identity, issued_at: not_before + BACKDATED, expires_at })
    }

    pub fn lifetime(&self) -> u64 {
        self.expires_at.saturating_sub(self.issued_at)
    }

    /// After a third of its life, which leaves two thirds for a host that is switched off.
    pub fn is_due(&self, now: u64) -> bool {
        now >= self.issued_at + self.lifetime() / 3 || self.check_time(now).is_err()
    }

    pub fn check_time(&self, now: u64) -> Result<(), Distrust> {
        if now > self.expires_at {
            return Err(Distrust::Expired { holder: self.identity.clone(), seconds: now - self.expires_at });
        }
        if now + BACKDATED < self.issued_at {
            return Err(Distrust::NotYetValid { holder: self.identity.clone(), seconds: self.issued_at - now });
        }
        Ok(())
    }
}

/// Returns `notBefore` and `notAfter`. webpki checks them, but does not expose them.
pub fn validity(der: &[u8]) -> x509_cert::der::Result<(u64, u64)> {
    let certificate = x509_cert::Certificate::from_der(der)?;
    let validity = certificate.tbs_certificate().validity();
    Ok((validity.not_before.to_unix_duration().as_secs(), validity.not_after.to_unix_duration().as_secs()))
}

/// A SHA-256 hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 32]);

impl Fingerprint {
    pub fn of(bytes: &[u8]) -> Fingerprint {
        let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
        Fingerprint(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

impl std::fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

pub fn unix_now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
