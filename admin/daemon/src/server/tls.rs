//! The API's TLS configuration. A background task replaces the certificate, so a handshake never waits for a file or
//! for the metadata service.

use super::certificate_files::CertificateFiles;
use super::cluster_certificate::ClusterCertificate;
use crate::config::ApiConfig;
use crate::error::DaemonError;
use ashlar_http_client::https::pem;
use ashlar_trust::tls_provider;
use ashlar_wire_control::ControlClient;
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;

pub(super) type Certificate = watch::Receiver<Arc<CertifiedKey>>;

#[derive(Debug)]
struct CurrentCertificate(Certificate);

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.borrow().clone())
    }
}

/// Gets the first certificate and starts the task that replaces it. Returns `None` if the API serves plain HTTP.
pub(super) async fn start(
    config: &ApiConfig,
    control: &ControlClient,
) -> Result<Option<(Arc<ServerConfig>, Certificate)>, DaemonError> {
    let Some(tls) = config.tls() else { return Ok(None) };
    let current = match &tls.certificate {
        Some(certificate) => {
            let key = tls.key.as_ref().unwrap_or(certificate).clone();
            let started = CertificateFiles { certificate: certificate.clone(), key }.watch();
            started.map_err(|source| DaemonError::Start { what: "cannot serve HTTPS", source: source.into() })?
        }
        None => {
            super::find_cluster(control).await;
            ClusterCertificate::new(config, control.clone())?.watch().await?
        }
    };
    // Not an error, because clients may connect by another name.
    if let Some(host) = config.endpoint_host().filter(|host| !is_valid_for(&current.borrow(), host)) {
        tracing::warn!(
            host,
            "the HTTPS certificate is not valid for this host; set public_endpoint to a URL with one of its subject alternative names"
        );
    }
    let builder = ServerConfig::builder_with_provider(tls_provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("ring supports TLS 1.2 and 1.3").with_no_client_auth();
    Ok(Some((Arc::new(builder.with_cert_resolver(Arc::new(CurrentCertificate(current.clone())))), current)))
}

/// Only clients read this file.
pub(super) fn check_ca_file(path: &Path) -> Result<(), DaemonError> {
    let unusable =
        |error| DaemonError::Config { path: path.to_owned(), reason: format!("cannot read tls.ca_file: {error}") };
    pem::certificates(path).map(drop).map_err(unusable)
}

fn is_valid_for(key: &CertifiedKey, host: &str) -> bool {
    match (key.end_entity_cert().and_then(ParsedCertificate::try_from), ServerName::try_from(host)) {
        (Ok(certificate), Ok(name)) => verify_server_name(&certificate, &name).is_ok(),
        _ => false,
    }
}
