//! How requests to other services of a cloud are carried, over http or https; and those of the command line to this one.

use hyper::body::Body;
use hyper_rustls::{ConfigBuilderExt, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::Arc;
use std::time::Duration;

const IDLE_MAX: Duration = Duration::from_secs(4);

pub type Connector = HttpsConnector<HttpConnector>;
pub(crate) type Http<B> = Client<Connector, B>;

/// For requests to `url`. Trusts whom the machine trusts.
pub(crate) fn client<B>(url: &str) -> io::Result<Http<B>>
where
    B: Body + Send,
    B::Data: Send,
{
    Ok(Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_MAX)
        .build(connector(url)?))
}

/// For requests to `url`. Trusts whom the machine trusts.
pub fn connector(url: &str) -> io::Result<Connector> {
    if !url.starts_with("https:") {
        // A machine without certificates of authorities can still ask by http.
        return connector_trusting(RootCertStore::empty());
    }
    let tls = HttpsConnectorBuilder::new().with_provider_and_native_roots(provider())?;
    Ok(tls.https_or_http().enable_http1().build())
}

/// Trusts these authorities and no others.
pub fn connector_trusting(roots: RootCertStore) -> io::Result<Connector> {
    let config = ClientConfig::builder_with_provider(Arc::new(provider())).with_safe_default_protocol_versions();
    let config = config.map_err(io::Error::other)?.with_root_certificates(roots).with_no_client_auth();
    Ok(HttpsConnectorBuilder::new().with_tls_config(config).https_or_http().enable_http1().build())
}

/// Trusts the machine's authorities. A machine that has none can still use http.
pub fn machine_trust() -> io::Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider())).with_safe_default_protocol_versions();
    let builder = builder.map_err(io::Error::other)?;
    let trusting = builder.clone().with_native_roots();
    Ok(trusting.unwrap_or_else(|_| builder.with_root_certificates(RootCertStore::empty())).with_no_client_auth())
}

// It has no post-quantum key exchange. The one that does is a C library that takes minutes to compile.
#[expect(deprecated)]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}
