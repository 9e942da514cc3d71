//! The HTTP server. It has no authentication, so it bounds what its clients can take from the daemon.

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};

/// One more evicts the oldest, so idle connections cannot lock Prometheus out.
const CONNECTIONS_MAX: usize = 16;
/// Each connection carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_BYTES_MAX: usize = 16 << 10;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

pub(crate) type Response = hyper::Response<Full<Bytes>>;

pub(crate) fn ok(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub(crate) fn error(status: StatusCode, message: &str) -> Response {
    let mut response = ok("text/plain; charset=utf-8", format!("{message}\n"));
    *response.status_mut() = status;
    response
}

/// Answers GET requests with `get(path, peer)` until it is dropped.
pub(crate) async fn serve<G, F>(listener: TcpListener, get: G)
where
    G: Fn(String, IpAddr) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Response> + Send + 'static,
{
    let (mut tasks, mut by_age) = (JoinSet::new(), VecDeque::<AbortHandle>::new());
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // The process is probably out of file descriptors.
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        while tasks.try_join_next().is_some() {}
        by_age.retain(|task| !task.is_finished());
        if by_age.len() == CONNECTIONS_MAX {
            by_age.pop_front().inspect(|oldest| oldest.abort());
        }
        let get = get.clone();
        by_age.push_back(tasks.spawn(answer(stream, move |path| get(path, peer.ip().to_canonical()))));
    }
}

async fn answer<F: Future<Output = Response>>(stream: TcpStream, get: impl Fn(String) -> F) {
    let service = service_fn(move |request: Request<Incoming>| {
        let is_read = [Method::GET, Method::HEAD].contains(request.method());
        let response = is_read.then(|| get(request.uri().path().to_owned()));
        async move {
            Ok::<_, Infallible>(match response {
                Some(response) => response.await,
                None => method_not_allowed(),
            })
        }
    });
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).half_close(true).max_buf_size(REQUEST_BYTES_MAX);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await {
        tracing::debug!(%error, "a connection to the metrics endpoint failed");
    }
}

fn method_not_allowed() -> Response {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are allowed");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}
