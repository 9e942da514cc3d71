//! How requests to other services of a cloud are carried, over http or https.

use hyper::body::Body;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::Arc;
use std::time::Duration;

const IDLE_MAX: Duration = Duration::from_secs(4);

pub(crate) type Http<B> = Client<HttpsConnector<HttpConnector>, B>;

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

pub(crate) fn connector(url: &str) -> io::Result<HttpsConnector<HttpConnector>> {
    let tls = HttpsConnectorBuilder::new();
    let tls = match url.starts_with("https:") {
        true => tls.with_provider_and_native_roots(provider())?,
        // A machine without certificates of authorities can still ask by http.
        false => tls.with_tls_config(trusts_nobody()?),
    };
    Ok(tls.https_or_http().enable_http1().build())
}

// It has no post-quantum key exchange. The one that does is a C library that takes minutes to compile.
#[expect(deprecated)]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn trusts_nobody() -> io::Result<ClientConfig> {
    let config = ClientConfig::builder_with_provider(Arc::new(provider())).with_safe_default_protocol_versions();
    let config = config.map_err(io::Error::other)?;
    Ok(config.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}
