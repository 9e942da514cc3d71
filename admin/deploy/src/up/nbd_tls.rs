//! `up --nbd-tls`: a CA of its own for NBD, with a certificate for the folder's gateways and one for clients, under the names that QEMU and
//! libnbd look for. The CA's key is not kept. It is not the cluster's CA: a guest's host proves nothing to the cluster with it.

use super::configs;
use crate::cluster_file::ClusterFile;
use crate::config::{GatewayConfig, NbdTlsConfig};
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::process;
use ashlar_api_daemon::nbd_probe;
use ashlar_gateway::restart;
use ashlar_system::private_file;
use ashlar_trust::hosts::host_name;
use base64::Engine;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::path::PathBuf;
use std::time::Duration;

/// Written last: with it, all are there.
const AUTHORITY: &str = "ca-cert.pem";
const SERVER_KEY: &str = "server-key.pem";
const PROBE_PATIENCE: Duration = Duration::from_secs(10);

/// The folder of the certificates, if they were made.
pub fn folder(layout: &Layout) -> Option<PathBuf> {
    Some(place(layout)).filter(|folder| folder.join(AUTHORITY).exists())
}

fn place(layout: &Layout) -> PathBuf {
    layout.root().join("nbd-tls")
}

pub fn config(layout: &Layout) -> Option<NbdTlsConfig> {
    // With some of the files missing the gateway must fail, not serve plaintext.
    let is_on = |folder: &PathBuf| folder.join(AUTHORITY).exists() || folder.join(SERVER_KEY).exists();
    Some(place(layout)).filter(is_on).map(|folder| NbdTlsConfig {
        certificate: folder.join("server-cert.pem"),
        key: folder.join(SERVER_KEY),
        client_authority: Some(folder.join(AUTHORITY)),
        unix: false,
    })
}

/// Unless they are there. Gateways that start from now on have TLS.
pub fn make(layout: &Layout) -> Result<(), DeployError> {
    if folder(layout).is_some() {
        return Ok(());
    }
    let gateway = crate::config::read::<GatewayConfig>(&layout.config(Service::Gateway(1)));
    if place(layout).join(SERVER_KEY).exists() && gateway.is_ok_and(|gateway| gateway.nbd_tls.is_some()) {
        let reason = "is missing; put it back, or delete its directory to get new certificates for all clients".into();
        return Err(DeployError::Config { path: place(layout).join(AUTHORITY), reason });
    }
    let (path, made) = (place(layout), certificates());
    let files = made.map_err(|source| DeployError::NbdCertificates { source })?;
    private_file::create_directories(&path).map_err(|source| DeployError::File {
        action: "create directory",
        path: path.clone(),
        source,
    })?;
    Ok(files.iter().try_for_each(|(name, text)| private_file::write(&path.join(name), text))?)
}

/// Restarts gateways in place that run without it.
pub async fn turn_on(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    for number in 1..=cluster.gateway_count() {
        let (service, entry) = (Service::Gateway(number), cluster.gateway(number));
        // The gateway is asked, not its file: an earlier try may have ended between the two.
        if process::running(&layout.pid_file(service))?.is_some()
            && !nbd_probe::requires_tls(&entry.nbd, PROBE_PATIENCE).await
        {
            configs::write(layout, cluster, service)?;
            restart::ask(&entry.name, &entry.nbd_socket).await?;
        }
    }
    Ok(())
}

/// Names of files, and what they hold.
fn certificates() -> Result<Vec<(String, String)>, rcgen::Error> {
    let mut params = named("Ashlar NBD", Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = KeyPair::generate()?;
    let authority = pem("CERTIFICATE", params.self_signed(&key)?.der());
    let issuer = Issuer::new(params, key);
    let addresses = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned(), host_name()];
    let mut files = Vec::new();
    for (name, usage, addresses) in [
        ("server", ExtendedKeyUsagePurpose::ServerAuth, addresses),
        ("client", ExtendedKeyUsagePurpose::ClientAuth, Vec::new()),
    ] {
        // Without key usages: where there are some, QEMU wants key encipherment among them, which an EC key can't have.
        let mut params = named(name, addresses)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.extended_key_usages = vec![usage];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        files.push((format!("{name}-cert.pem"), pem("CERTIFICATE", params.signed_by(&key, &issuer)?.der())));
        files.push((format!("{name}-key.pem"), pem("PRIVATE KEY", key.serialized_der())));
    }
    files.push((AUTHORITY.to_owned(), authority));
    Ok(files)
}

fn named(name: &str, addresses: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(addresses)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

/// RFC 7468, 2: lines of 64 characters.
fn pem(label: &str, der: &[u8]) -> String {
    let lines: String =
        der.chunks(48).map(|bytes| base64::engine::general_purpose::STANDARD.encode(bytes) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
