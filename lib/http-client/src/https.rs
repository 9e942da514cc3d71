//! TLS settings of outgoing connections.

pub mod pem;

use hyper_rustls::ConfigBuilderExt;
use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Trusts the CAs in `ca_file`, or else the machine's. It reads neither unless `url` is https, so that http also works
/// on a machine without CAs.
pub fn trust_for(url: &str, ca_file: Option<&Path>) -> io::Result<ClientConfig> {
    if !url.to_ascii_lowercase().starts_with("https:") {
        return tls_config(Some(RootCertStore::empty()));
    }
    tls_config(ca_file.map(pem::authorities).transpose()?)
}

/// Trusts the machine's authorities. A machine that has none can still use http.
pub fn machine_trust() -> io::Result<ClientConfig> {
    tls_config(None).or_else(|_| tls_config(Some(RootCertStore::empty())))
}

/// Without `roots` it trusts the machine's authorities, and fails if the machine has none.
pub fn tls_config(roots: Option<RootCertStore>) -> io::Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider())).with_safe_default_protocol_versions();
    let builder = builder.map_err(io::Error::other)?;
    let builder = match roots {
        Some(roots) => builder.with_root_certificates(roots),
        None => builder.with_native_roots()?,
    };
    Ok(builder.with_no_client_auth())
}

// It has no post-quantum key exchange. The one that does is a C library that takes minutes to compile.
#[expect(deprecated)]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}
