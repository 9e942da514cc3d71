//! Carries the requests of `object_store` over the HTTP client that this program has anyway.

use super::super::MANIFEST_BYTES_MAX;
use crate::manifest::PIECE_BYTES;
use crate::repository::lease::{Lease, ServerTime};
use ashlar_http_client::proxy::Proxies;
use ashlar_http_client::{Client, HttpError as ClientError, Options, https, read_body};
use ashlar_types::error_text::reasons;
use http_body_util::BodyExt;
use hyper::body::Body;
use hyper::{Method, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::path::Path;
use quick_xml::Reader;
use quick_xml::escape::{EscapeError, unescape};
use quick_xml::events::Event;
use std::error::Error;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// A request fails if no data has moved in either direction for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const IDLE_MAX: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Transport(pub Arc<Proxies>);

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let setup = |source: io::Error| object_store::Error::Generic { store: "S3", source: source.into() };
        Ok(HttpClient::new(Connections::new(self.0.clone(), STALL_TIMEOUT).map_err(setup)?))
    }
}

#[derive(Debug)]
struct Connections(Client<HttpRequestBody>);

impl Connections {
    fn new(proxies: Arc<Proxies>, stall_timeout: Duration) -> io::Result<Connections> {
        let options = Options { proxies, idle_timeout: IDLE_MAX, stall_timeout: Some(stall_timeout) };
        Ok(Connections(Client::new(https::machine_trust()?, options)))
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_deletion =
            *request.method() == Method::DELETE || matches!(request.uri().query(), Some("delete" | "delete="));
        let attempt = if is_deletion { Lease::admit(request.headers())? } else { None };
        let result = self.exchange(request, is_deletion).await;
        if let Some(attempt) = attempt {
            attempt.end(&result);
        }
        result
    }

    async fn exchange(&self, request: HttpRequest, is_deletion: bool) -> Result<HttpResponse, HttpError> {
        let is_upload = *request.method() == Method::PUT;
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let (mut head, body) = self.0.send(request).await.map_err(classify)?.into_parts();
        if let Some(time) = ServerTime::of(&head.headers) {
            head.extensions.insert(time);
        }
        // The caller checks the length of a large object before it reads it, and resumes an interrupted read.
        if body.size_hint().lower() > PIECE_BYTES as u64 {
            let body = HttpResponseBody::new(body.map_err(|error| retryable(&error)));
            return Ok(HttpResponse::from_parts(head, body));
        }
        // The body is read here, because `object_store` does not repeat a listing or a deletion whose body breaks off.
        let mut content = read_body(body, MANIFEST_BYTES_MAX).await.map_err(classify)?;
        if is_upload && is_out_of_space(head.status, &content) {
            return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::from(io::ErrorKind::StorageFull)));
        }
        // The refusal of single keys comes with the status 200.
        if is_deletion && error_code(&content) == "AccessDenied" {
            return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::from(io::ErrorKind::PermissionDenied)));
        }
        if is_listing && let Ok(listing) = std::str::from_utf8(&content) {
            if head.status.is_success() && is_incomplete(listing) {
                let reason = "the server sent an incomplete listing; it must support ListObjectsV2";
                return Err(HttpError::new(HttpErrorKind::Decode, io::Error::other(reason)));
            }
            let objects = without_invalid_names(listing, "Contents", "Key");
            content = without_invalid_names(&objects, "CommonPrefixes", "Prefix").into();
        }
        Ok(HttpResponse::from_parts(head, HttpResponseBody::from(content)))
    }
}

impl HttpService for Connections {
    // This is the signature that `async_trait` generates.
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(self.send(request))
    }
}

fn classify(error: ClientError) -> HttpError {
    match error {
        ClientError::Proxy(_) => HttpError::new(HttpErrorKind::Unknown, error),
        ClientError::TooLarge => HttpError::new(HttpErrorKind::Decode, error),
        _ => retryable(&error),
    }
}

/// All requests of a repository are idempotent. Deletions are POST requests, which `object_store` repeats only after
/// this kind of error.
fn retryable(error: &dyn Error) -> HttpError {
    // A schedule stores only the message, and hyper's own names no cause.
    HttpError::new(HttpErrorKind::Request, io::Error::other(reasons(error)))
}

/// The place and the escaped content of each element with this name, up to the first malformed part.
fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = (Range<usize>, &'a str)> {
    // The reader's positions do not count a byte order mark.
    let text = xml.trim_start_matches('\u{feff}');
    let (mut reader, at) = (Reader::from_str(text), move |position: u64| xml.len() - text.len() + position as usize);
    std::iter::from_fn(move || {
        loop {
            let start = reader.buffer_position();
            match reader.read_event().ok()? {
                Event::Start(tag) if tag.local_name().into_inner() == name => {
                    let content = reader.read_to_end(tag.name()).ok()?;
                    return Some((at(start)..at(reader.buffer_position()), &xml[at(content.start)..at(content.end)]));
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    elements(xml, name).next().map(|(_, content)| content)
}

fn error_code(body: &[u8]) -> &str {
    std::str::from_utf8(body).ok().and_then(|body| element(body, "Code")).unwrap_or_default()
}

/// S3 has no standard error for this. These codes cover Ceph's and MinIO's.
fn is_out_of_space(status: StatusCode, body: &[u8]) -> bool {
    let code = error_code(body);
    status == StatusCode::INSUFFICIENT_STORAGE || code.ends_with("QuotaExceeded") || code.ends_with("StorageFull")
}

/// `object_store` would take these for complete listings, and a deletion would free the data of the records that they lack.
fn is_incomplete(listing: &str) -> bool {
    match element(listing, "IsTruncated") {
        Some("true") => element(listing, "NextContinuationToken").is_none_or(str::is_empty),
        Some(_) => false,
        // It is another document, or malformed before that element.
        None => !listing.contains("ListBucket") || listing.contains("<IsTruncated>"),
    }
}

/// Drops the entries of a listing that are not valid paths, because `object_store` rejects the whole listing for one
/// of them. No object of a repository has such a name.
fn without_invalid_names(listing: &str, entry: &str, field: &str) -> String {
    let is_invalid = |name: &str| match unescape(name) {
        Ok(name) => Path::parse(name).is_err(),
        // Any other fault is the server's, and must fail the listing rather than shorten it.
        Err(error) => matches!(error, EscapeError::InvalidCharRef(_)),
    };
    let (mut kept, mut from) = (String::new(), 0);
    for (place, _) in elements(listing, entry).filter(|(_, fields)| element(fields, field).is_some_and(is_invalid)) {
        kept.push_str(&listing[from..place.start]);
        from = place.end;
    }
    kept + &listing[from..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    fn listen() -> TcpListener {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(64 << 10).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        socket.listen(1).unwrap()
    }

    async fn put(listener: &TcpListener, bytes: usize, stall_timeout: Duration) -> Result<HttpResponse, HttpError> {
        let mut request = HttpRequest::new(HttpRequestBody::from(vec![0_u8; bytes]));
        *request.method_mut() = Method::PUT;
        *request.uri_mut() = format!("http://{}/bucket/key", listener.local_addr().unwrap()).parse().unwrap();
        Connections::new(Arc::default(), stall_timeout).unwrap().send(request).await
    }

    #[tokio::test]
    async fn a_response_that_stalls_is_an_error_that_is_retried() {
        let listener = listen();
        let server = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.read_u8().await.unwrap();
            connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf").await.unwrap();
            std::future::pending::<()>().await;
        };
        let error = tokio::select! {
            () = server => unreachable!("it never ends"),
            result = put(&listener, 0, Duration::from_millis(100)) => result.unwrap_err(),
        };
        assert_eq!(error.kind(), HttpErrorKind::Request);
    }

    #[tokio::test]
    async fn an_upload_may_take_longer_than_the_timeout_while_it_makes_progress() {
        const STEPS: u32 = 64;
        let (listener, timeout) = (listen(), Duration::from_secs(3));
        let server = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            let mut part = vec![0_u8; PIECE_BYTES / STEPS as usize];
            for _ in 0..STEPS {
                tokio::time::sleep(timeout * 5 / 4 / STEPS).await;
                connection.read_exact(&mut part).await.unwrap();
            }
            connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = server => unreachable!("it never ends"),
            result = put(&listener, PIECE_BYTES, timeout) => assert_eq!(result.unwrap().status(), StatusCode::OK),
        }
    }

    #[test]
    fn a_listing_that_cannot_be_continued_or_is_another_document_is_incomplete() {
        let cut = |rest: &str| format!("<ListBucketResult><IsTruncated>true</IsTruncated>{rest}</ListBucketResult>");
        assert!(is_incomplete(&cut("<NextMarker>a</NextMarker>")));
        assert!(is_incomplete("<Error><Code>InternalError</Code></Error>") && is_incomplete("<html></html>"));
        assert!(!is_incomplete(&cut("<NextContinuationToken>a</NextContinuationToken>")));
        assert!(!is_incomplete("<ListBucketResult/>"));
        assert!(is_incomplete("<ListBucketResult><a></b><IsTruncated>true</IsTruncated></ListBucketResult>"));
    }

    #[test]
    fn only_names_that_are_no_paths_are_dropped_from_a_listing() {
        let listing = |keys: &[&str]| {
            let entries = keys.iter().map(|key| format!("<Contents><Key>{key}</Key><Size>0</Size></Contents>"));
            format!("\u{feff}<Result>\n{}<Next>t</Next></Result>", Vec::from_iter(entries).concat())
        };
        let all = listing(&["a/Icon&#13;", "a/b", "a//", "a/Icon&#xD;", "it&#39;s/", "a/..", "a/Icon\r", "&#0;"]);
        assert_eq!(without_invalid_names(&all, "Contents", "Key"), listing(&["a/b", "it&#39;s/"]));
    }
}
