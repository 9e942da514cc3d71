//! What is read from an X.509 certificate. Times are seconds since 1970.

use crate::{Distrust, Identity};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::time::{SystemTime, UNIX_EPOCH};
use yasna::models::{GeneralizedTime, UTCTime};
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader};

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

/// RFC 5280, 4.1: the fifth field of the first. webpki checks it, but doesn't tell it.
fn validity(der: &[u8]) -> ASN1Result<(u64, u64)> {
    let field = |der: &[u8], index: usize| {
        let fields = yasna::parse_der(der, |reader| reader.collect_sequence_of(|field| field.read_der()))?;
        ASN1Result::Ok(fields.into_iter().nth(index).unwrap_or_default())
    };
    let validity = field(&field(der, 0)?, 4)?;
    yasna::parse_der(&validity, |reader| reader.read_sequence(|both| Ok((time(both.next())?, time(both.next())?))))
}

/// RFC 5280, 4.1.2.5: digits and `Z`. That is checked first, since yasna panics on an offset that leads out of the year 9999.
pub(crate) fn time(reader: BERReader<'_, '_>) -> ASN1Result<u64> {
    let field = reader.read_tagged_der()?;
    let text = field.value();
    let digits = text.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit));
    let time = match digits.map(<[u8]>::len) {
        Some(12) => UTCTime::parse(text).map(|time| *time.datetime()),
        Some(14) => GeneralizedTime::parse(text).map(|time| *time.datetime()),
        _ => None,
    };
    let time = time.ok_or(ASN1Error::new(ASN1ErrorKind::Invalid))?;
    Ok(u64::try_from(time.unix_timestamp()).unwrap_or(0))
}

/// A SHA-256 hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint(pub(crate) [u8; 32]);

impl Fingerprint {
    pub fn of(bytes: &[u8]) -> Fingerprint {
        let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
        Fingerprint(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

pub fn unix_now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
