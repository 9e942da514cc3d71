//! How requests to other services of a cloud are carried, over http or https; and those of the command line to this one.

pub mod pem;

use hyper::body::Body;
use hyper_rustls::builderstates::WantsProtocols2;
use hyper_rustls::{ConfigBuilderExt, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::Arc;
use std::time::Duration;

const IDLE_MAX: Duration = Duration::from_secs(4);

pub type Connector = HttpsConnector<HttpConnector>;
pub type Http<B> = Client<Connector, B>;

/// For requests to `url`. Trusts whom the machine trusts.
pub fn client<B>(url: &str) -> io::Result<Http<B>>
where
    B: Body + Send,
    B::Data: Send,
{
    Ok(client_over(connector(url)?, IDLE_MAX))
}

/// Returns a client that reuses a connection until it has been idle for `idle_max`. Choose less than the server's
/// keep-alive timeout, so that the server does not close a connection during a request.
pub fn client_over<C, B>(connector: C, idle_max: Duration) -> Client<C, B>
where
    C: Connect + Clone,
    B: Body + Send,
    B::Data: Send,
{
    Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).pool_idle_timeout(idle_max).build(connector)
}

/// For requests to `url`. Trusts whom the machine trusts.
pub fn connector(url: &str) -> io::Result<Connector> {
    if !url.starts_with("https:") {
        // A machine without certificates of authorities can still ask by http.
        return connector_trusting(RootCertStore::empty());
    }
    Ok(connector_builder(tls_config(None)?).build())
}

/// Trusts these authorities and no others.
pub fn connector_trusting(roots: RootCertStore) -> io::Result<Connector> {
    Ok(connector_builder(tls_config(Some(roots))?).build())
}

/// Trusts the machine's authorities. A machine that has none can still use http.
pub fn machine_trust() -> io::Result<ClientConfig> {
    tls_config(None).or_else(|_| tls_config(Some(RootCertStore::empty())))
}

pub(crate) fn connector_builder(tls: ClientConfig) -> HttpsConnectorBuilder<WantsProtocols2> {
    HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1()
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
