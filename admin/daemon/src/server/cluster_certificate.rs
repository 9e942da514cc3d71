//! Gets the HTTPS certificate from the cluster's CA, and renews it. The private key stays in memory: the API cannot
//! start without the metadata service anyway, so it requests a new certificate at each start.

use crate::config::ApiConfig;
use crate::error::DaemonError;
use ashlar_system::route;
use ashlar_trust::hosts::host_name;
use ashlar_trust::{Credentials, Fingerprint, HttpsNames, Key, directory, tls_provider, unix_now, validity};
use ashlar_types::error_text::reasons;
use ashlar_wire_control::ControlClient;
use rustls::sign::CertifiedKey;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Shorter than a phase of a CA replacement. One long sleep would also miss the time for which the host is suspended.
const CHECK_PERIOD: Duration = Duration::from_millis(250);
const RETRY_PERIOD: Duration = Duration::from_secs(2);

pub(super) struct ClusterCertificate {
    client: ControlClient,
    credentials: Credentials,
    names: HttpsNames,
}

struct Obtained {
    key: Arc<CertifiedKey>,
    issuer: Fingerprint,
    /// Seconds since 1970.
    renew_at: u64,
}

impl ClusterCertificate {
    pub(super) fn new(config: &ApiConfig, client: ControlClient) -> Result<ClusterCertificate, DaemonError> {
        let credentials = client.credentials().expect("the configuration check requires credentials").clone();
        Ok(ClusterCertificate { client, credentials, names: HttpsNames::new(names(config))? })
    }

    /// Requests a certificate and writes the CA file. The returned channel always holds the latest certificate.
    pub(super) async fn watch(self) -> Result<watch::Receiver<Arc<CertifiedKey>>, DaemonError> {
        let what = "cannot get an HTTPS certificate from the cluster's CA";
        let first = self.request().await.map_err(|source| DaemonError::Start { what, source })?;
        directory::write_ca_file(&self.credentials)?;
        let (names, ca_file) = (self.names.to_vec().join(","), directory::ca_file(self.credentials.path()));
        tracing::info!(names, ca_file = %ca_file.display(), "got an HTTPS certificate from the cluster's CA");
        let (sender, receiver) = watch::channel(first.key.clone());
        tokio::spawn(self.keep_renewing(sender, first));
        Ok(receiver)
    }

    async fn keep_renewing(self, current: watch::Sender<Arc<CertifiedKey>>, mut last: Obtained) {
        while !current.is_closed() {
            tokio::time::sleep(CHECK_PERIOD).await;
            if unix_now() < last.renew_at && last.issuer == self.credentials.authority() {
                continue;
            }
            match self.request().await {
                Ok(next) => {
                    current.send_replace(next.key.clone());
                    last = next;
                    tracing::info!("renewed the HTTPS certificate");
                    // A host that joins again after it missed a replacement gets its new CA in no other way.
                    if let Err(error) = directory::write_ca_file(&self.credentials) {
                        tracing::warn!(%error, "cannot update the CA file for the API's clients");
                    }
                }
                Err(error) => tracing::warn!(error = reasons(&*error), "cannot renew the HTTPS certificate; retrying"),
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    async fn request(&self) -> Result<Obtained, Box<dyn Error + Send + Sync>> {
        let key = Key::generate()?;
        let issued = self.client.https_certificate(&key, &self.names).await?;
        let (_, expires_at) = validity(&issued.certificate)?;
        let issuer = Fingerprint::of(&issued.authority);
        let key = CertifiedKey::from_der(vec![issued.certificate.into()], key.into_der(), &tls_provider())?;
        // After a third of its lifetime, like the daemons' certificates.
        let now = unix_now();
        Ok(Obtained { key: Arc::new(key), issuer, renew_at: now + expires_at.saturating_sub(now) / 3 })
    }
}

/// Returns the configured names, and those by which clients are likely to reach this instance.
fn names(config: &ApiConfig) -> Vec<String> {
    let mut names = vec![host_name(), "localhost".to_owned()];
    names.extend(config.endpoint_host());
    if config.listen.ip().is_unspecified() {
        names.extend(["127.0.0.1", "::1"].map(str::to_owned));
        names.extend(route::source_address(&config.mds).map(|ip| ip.to_string()));
    } else {
        names.push(config.listen.ip().to_string());
    }
    // The kernel accepts host names that are not DNS names.
    names.retain(|name| HttpsNames::new([name]).is_ok());
    names.extend(config.tls.iter().flat_map(|tls| tls.names.clone()));
    names
}
