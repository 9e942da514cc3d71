//! Sends requests over a pool of connections.

use crate::error::BoxError;
use crate::proxy::{Proxies, ProxyConnector};
use crate::{HttpError, https, read_body, within};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::PROXY_AUTHORIZATION;
use hyper::{Request, Response, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A client for http and https, whose requests have bodies of type `B`. It never repeats a request that it has sent.
/// Nor does it follow redirects, which could carry credentials to another server.
#[derive(Debug)]
pub struct Client<B = String> {
    pool: legacy::Client<HttpsConnector<ProxyConnector>, B>,
    proxies: Arc<Proxies>,
}

#[derive(Debug)]
pub struct Options {
    /// The default is no proxy, whatever the environment says.
    pub proxies: Arc<Proxies>,
    /// How long an idle connection is reused. Choose less than the server's keep-alive timeout, so that the server does
    /// not close a connection during a request.
    pub idle_timeout: Duration,
    /// A connection fails once no data has moved in either direction for this long.
    pub stall_timeout: Option<Duration>,
}

impl Default for Options {
    fn default() -> Options {
        Options { proxies: Arc::default(), idle_timeout: Duration::from_secs(4), stall_timeout: None }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Covers the connection, the request and the whole response.
    pub timeout: Duration,
    pub body_bytes_max: usize,
}

impl<B: Body<Data: Send, Error: Into<BoxError>> + Send + Unpin + 'static> Client<B> {
    /// `tls` applies to servers, and to proxies with an https URL.
    pub fn new(tls: ClientConfig, options: Options) -> Client<B> {
        let Options { proxies, idle_timeout, stall_timeout } = options;
        let pool = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(idle_timeout)
            .build(ProxyConnector::with_tls(proxies.clone(), tls, stall_timeout));
        Client { pool, proxies }
    }

    /// Returns a client with the default options. Fails if `url` needs the machine's CAs and there are none.
    pub fn for_url(url: &str) -> io::Result<Client<B>> {
        Ok(Client::new(https::trust_for(url, None)?, Options::default()))
    }

    /// Returns once the headers of the response have arrived, whatever its status.
    pub async fn send(&self, mut request: Request<B>) -> Result<Response<Incoming>, HttpError> {
        if let Some(value) = self.proxies.authorization(request.uri())? {
            request.headers_mut().insert(PROXY_AUTHORIZATION, value);
        }
        self.pool.request(request).await.map_err(|error| HttpError::NoResponse(Box::new(error)))
    }

    /// Like [`Client::send`], but also reads the body.
    pub async fn fetch(&self, request: Request<B>, limits: Limits) -> Result<Response<Bytes>, HttpError> {
        let exchange = async {
            let (head, body) = self.send(request).await?.into_parts();
            Ok(Response::from_parts(head, read_body(body, limits.body_bytes_max).await?))
        };
        within(limits.timeout, exchange).await
    }
}

pub fn is_http_url(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
}
