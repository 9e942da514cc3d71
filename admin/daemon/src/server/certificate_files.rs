//! Loads the HTTPS certificate from the operator's files, and reloads it when they change.

use ashlar_http_client::https::pem::{self, PemError};
use ashlar_trust::{tls_provider, unix_now, validity};
use ashlar_types::error_text::reasons;
use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const RELOAD_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(super) enum CertificateError {
    #[error("cannot read the {what} from {path}")]
    Read { what: &'static str, path: PathBuf, source: PemError },
    #[error("the private key in {0} is damaged or unsupported; use RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519")]
    UnsupportedKey(PathBuf),
    #[error("the certificate in {0} is not a valid X.509 version 3 certificate; issue one with a subjectAltName")]
    Malformed(PathBuf),
    #[error("the private key in {key} does not match the certificate in {certificate}")]
    Mismatch { key: PathBuf, certificate: PathBuf },
    #[error("the certificate in {0} expired at {1}; renew it or check the clock")]
    Expired(PathBuf, Timestamp),
    #[error("the certificate in {0} is not valid until {1}; check the clock")]
    NotYetValid(PathBuf, Timestamp),
}

#[derive(Clone)]
pub(super) struct CertificateFiles {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl CertificateFiles {
    /// Loads the files. The returned channel always holds the latest pair that was valid when it was read.
    pub(super) fn watch(self) -> Result<watch::Receiver<Arc<CertifiedKey>>, CertificateError> {
        let (sender, receiver) = watch::channel(self.load(unix_now())?);
        tokio::spawn(self.keep_reloading(sender));
        Ok(receiver)
    }

    /// Reads the contents each time, so that it also notices a changed symbolic link, permission or date.
    async fn keep_reloading(self, current: watch::Sender<Arc<CertifiedKey>>) {
        let mut logged = None;
        while !current.is_closed() {
            tokio::time::sleep(RELOAD_PERIOD).await;
            let files = self.clone();
            let Ok(loaded) = tokio::task::spawn_blocking(move || files.load(unix_now())).await else { return };
            match loaded.map_err(|error| reasons(&error)) {
                Ok(key) => {
                    if logged.take().is_some() || key.cert != current.borrow().cert {
                        current.send_replace(key);
                        tracing::info!(path = %self.certificate.display(), "reloaded the HTTPS certificate");
                    }
                }
                Err(error) if logged.as_ref() == Some(&error) => {}
                Err(error) => {
                    tracing::warn!(error, "cannot reload the HTTPS certificate; the one loaded earlier stays in use");
                    logged = Some(error);
                }
            }
        }
    }

    fn load(&self, now: u64) -> Result<Arc<CertifiedKey>, CertificateError> {
        let unreadable = |what, path: &PathBuf, source| CertificateError::Read { what, path: path.clone(), source };
        // The key comes first: in a combined file, an encrypted key would otherwise be reported as damage.
        let key = pem::private_key(&self.key).map_err(|error| unreadable("private key", &self.key, error))?;
        let key = tls_provider().key_provider.load_private_key(key);
        let key = key.map_err(|_| CertificateError::UnsupportedKey(self.key.clone()))?;
        let chain = pem::certificates(&self.certificate);
        let mut chain = chain.map_err(|error| unreadable("certificate", &self.certificate, error))?;
        let matches_key =
            |der: &CertificateDer<'static>| CertifiedKey::new(vec![der.clone()], key.clone()).keys_match().is_ok();
        let Some(leaf) = chain.iter().position(matches_key) else {
            return Err(match ParsedCertificate::try_from(&chain[0]) {
                Ok(_) => CertificateError::Mismatch { key: self.key.clone(), certificate: self.certificate.clone() },
                Err(_) => CertificateError::Malformed(self.certificate.clone()),
            });
        };
        // Some CAs deliver the chain root first, but TLS needs the server's certificate first.
        chain[..=leaf].reverse();
        let date = |seconds: u64| Timestamp::from_second(seconds.cast_signed()).unwrap_or(Timestamp::MAX);
        match validity(&chain[0]) {
            Ok((_, end)) if now > end => Err(CertificateError::Expired(self.certificate.clone(), date(end))),
            Ok((start, _)) if now < start => Err(CertificateError::NotYetValid(self.certificate.clone(), date(start))),
            // The parser of the dates rejects some certificates that clients accept, such as those with long serial numbers.
            Ok(_) | Err(_) => Ok(Arc::new(CertifiedKey::new(chain, key))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_trust::{Authority, Identity, Role};
    use ashlar_types::ClusterId;

    #[test]
    fn a_certificate_is_rejected_outside_its_validity_period() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("combined.pem");
        let identity = Identity::new(ClusterId(1), Role::Api, "h1".parse().expect("a name"));
        let issued = Authority::generate(identity.cluster).and_then(|ca| ca.issue(&identity, 60, &path));
        let expires_at = issued.expect("issued").certificate().expires_at;
        let files = CertificateFiles { certificate: path.clone(), key: path };
        assert_eq!(files.load(expires_at).expect("still valid").cert.len(), 2);
        assert!(matches!(files.load(expires_at + 1), Err(CertificateError::Expired(..))));
        assert!(matches!(files.load(0), Err(CertificateError::NotYetValid(..))));
    }
}
