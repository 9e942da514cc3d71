//! Gets the HTTPS certificate from the cluster's CA, and renews it. The private key stays in memory: the API cannot
//! start without the metadata service anyway, so it requests a new certificate at each start.

use crate::config::ApiConfig;
use crate::error::DaemonError;
use ashlar_system::route;
use ashlar_trust::hosts::host_name;
use ashlar_trust::{HttpsNames, Key, tls_provider, unix_now, validity, write_private};
use ashlar_types::error_text::reasons;
use ashlar_wire_control::ControlClient;
use rustls::sign::CertifiedKey;
use std::error::Error;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The longest time between two checks of the certificate's age, and so between two attempts to renew it.
const CHECK_SECONDS_MAX: u64 = 60;

pub(super) struct ClusterCertificate {
    client: ControlClient,
    names: HttpsNames,
    ca_file: PathBuf,
}

struct Obtained {
    key: Arc<CertifiedKey>,
    ca_pem: String,
    /// Seconds since 1970.
    renew_at: u64,
}

impl ClusterCertificate {
    pub(super) fn new(config: &ApiConfig, client: ControlClient) -> Result<ClusterCertificate, DaemonError> {
        let ca_file = config.cluster_ca_file().expect("the configuration check requires credentials");
        Ok(ClusterCertificate { client, names: HttpsNames::new(names(config))?, ca_file })
    }

    /// Requests a certificate and writes the CA file. The returned channel always holds the latest certificate.
    pub(super) async fn watch(self) -> Result<watch::Receiver<Arc<CertifiedKey>>, DaemonError> {
        let what = "cannot get an HTTPS certificate from the cluster's CA";
        let first = self.request().await.map_err(|source| DaemonError::Start { what, source })?;
        write_ca_file(&self.ca_file, &first.ca_pem)?;
        let names = self.names.to_vec().join(",");
        tracing::info!(names, ca_file = %self.ca_file.display(), "got an HTTPS certificate from the cluster's CA");
        let (sender, receiver) = watch::channel(first.key);
        tokio::spawn(self.keep_renewing(sender, first.renew_at));
        Ok(receiver)
    }

    async fn keep_renewing(self, current: watch::Sender<Arc<CertifiedKey>>, mut renew_at: u64) {
        // One long sleep would not count the time for which the host is suspended.
        let period = Duration::from_secs((renew_at.saturating_sub(unix_now()) / 10).clamp(1, CHECK_SECONDS_MAX));
        while !current.is_closed() {
            tokio::time::sleep(period).await;
            if unix_now() < renew_at {
                continue;
            }
            match self.request().await {
                Ok(next) => {
                    renew_at = next.renew_at;
                    current.send_replace(next.key);
                    tracing::info!("renewed the HTTPS certificate");
                }
                Err(error) => tracing::warn!(error = reasons(&*error), "cannot renew the HTTPS certificate; retrying"),
            }
        }
    }

    async fn request(&self) -> Result<Obtained, Box<dyn Error + Send + Sync>> {
        let key = Key::generate()?;
        let issued = self.client.https_certificate(&key, &self.names).await?;
        let (_, expires_at) = validity(&issued.certificate)?;
        let ca_pem = issued.authority_pem();
        let key = CertifiedKey::from_der(vec![issued.certificate.into()], key.into_der(), &tls_provider())?;
        // After a third of its lifetime, like the daemons' certificates.
        let now = unix_now();
        Ok(Obtained { key: Arc::new(key), ca_pem, renew_at: now + expires_at.saturating_sub(now) / 3 })
    }
}

fn write_ca_file(path: &Path, pem: &str) -> Result<(), DaemonError> {
    if fs::read_to_string(path).is_ok_and(|present| present == pem) {
        return Ok(());
    }
    write_private(path, pem.as_bytes())?;
    // The certificate is public, and `cp` keeps the mode in the copies that tenants get.
    let failed = |source| DaemonError::File { action: "set the permissions of", path: path.to_owned(), source };
    fs::set_permissions(path, Permissions::from_mode(0o644)).map_err(failed)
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
