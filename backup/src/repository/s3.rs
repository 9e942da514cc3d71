//! Backups in a bucket of any server that speaks S3. Its secrets are only ever in headers' signatures; no error and no log has them.

mod credentials;

use super::Repository;
use ashlar_http_client::https;
use ashlar_http_client::proxy::{Proxies, ProxyConnector};
use credentials::CredentialsFile;
use http_body_util::{BodyStream, StreamBody};
use hyper::header::PROXY_AUTHORIZATION;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::prefix::PrefixStore;
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::StreamExt;

/// Until an answer begins, and until each further part of it: a piece of 4 MiB is sent before.
const PATIENCE: Duration = Duration::from_secs(60);
const IDLE_MAX: Duration = Duration::from_secs(20);

/// What isn't said here is taken from the environment, as AWS's own tools do: `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_ACCESS_KEY_ID` and so on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3Options {
    /// `s3://BUCKET` or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// `https://HOST:PORT` of a server that isn't AWS's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// With `aws_access_key_id = ...`, `aws_secret_access_key = ...` and optionally `aws_session_token = ...`, as `~/.aws/credentials`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error("{0:?} is not s3://BUCKET or s3://BUCKET/PREFIX")]
    Url(String),
    #[error("cannot read {}", path.display())]
    Credentials { path: PathBuf, source: io::Error },
    #[error("{} has no aws_access_key_id and aws_secret_access_key", path.display())]
    NoCredentials { path: PathBuf },
    #[error("cannot set up the S3 client: {0}")]
    Setup(#[from] object_store::Error),
}

impl S3Options {
    /// Bucket and prefix.
    pub fn place(&self) -> Result<(&str, &str), S3Error> {
        let path = self.url.strip_prefix("s3://").map(|path| path.trim_end_matches('/'));
        let (bucket, prefix) = path.map(|path| path.split_once('/').unwrap_or((path, ""))).unwrap_or_default();
        if bucket.is_empty() { Err(S3Error::Url(self.url.clone())) } else { Ok((bucket, prefix)) }
    }
}

impl Repository {
    /// Says nothing yet of whether the bucket is there.
    pub fn s3(options: &S3Options) -> Result<Repository, S3Error> {
        Repository::s3_through(options, Proxies::from_env())
    }

    /// Like [`Repository::s3`], with these proxies instead of the environment's.
    pub fn s3_through(options: &S3Options, proxies: Proxies) -> Result<Repository, S3Error> {
        let (bucket, prefix) = options.place()?;
        let mut builder =
            AmazonS3Builder::from_env().with_bucket_name(bucket).with_http_connector(Hyper(Arc::new(proxies)));
        if let Some(endpoint) = &options.endpoint {
            // Of the two that there are this one counts, which the environment may have, too.
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
        }
        if let Some(region) = &options.region {
            builder = builder.with_region(region);
        }
        if let Some(path) = &options.credentials_file {
            builder = builder.with_credentials(Arc::new(CredentialsFile::open(path)?));
        }
        let keys = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
        let endpoint = keys.iter().find_map(|key| builder.get_config_value(key)).unwrap_or_default();
        let location = format!("{}/{bucket}/{prefix}", endpoint.trim_end_matches('/'));
        let store = builder.build()?;
        Ok(Repository::over(
            &location,
            match prefix {
                "" => Arc::new(store),
                prefix => Arc::new(PrefixStore::new(store, prefix)),
            },
        ))
    }
}

/// The HTTP client that this program has anyway.
#[derive(Debug)]
struct Hyper(Arc<Proxies>);

impl HttpConnector for Hyper {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let setup = |source: io::Error| object_store::Error::Generic { store: "S3", source: source.into() };
        Ok(HttpClient::new(Connections::new(self.0.clone(), PATIENCE).map_err(setup)?))
    }
}

#[derive(Debug)]
struct Connections {
    client: Client<HttpsConnector<ProxyConnector>, HttpRequestBody>,
    proxies: Arc<Proxies>,
    patience: Duration,
}

#[derive(Debug, thiserror::Error)]
#[error("no data received for {} s", .0.as_secs())]
struct Late(Duration);

impl Connections {
    fn new(proxies: Arc<Proxies>, patience: Duration) -> io::Result<Connections> {
        let connector = ProxyConnector::with_tls(proxies.clone(), https::machine_trust()?);
        let client = https::client_over(connector, IDLE_MAX);
        Ok(Connections { client, proxies, patience })
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let authorization = self.proxies.authorization(request.uri());
        if let Some(value) = authorization.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))? {
            request.headers_mut().insert(PROXY_AUTHORIZATION, value);
        }
        let patience = self.patience;
        let late = move || HttpError::new(HttpErrorKind::Timeout, Late(patience));
        let answer = tokio::time::timeout(patience, self.client.request(request)).await;
        let response = answer.map_err(|_| late())?.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
            HttpError::new(kind, error)
        })?;
        let (head, body) = response.into_parts();
        let parts = BodyStream::new(body).timeout(patience).map(move |part| match part {
            Ok(part) => part.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error)),
            Err(_) => Err(late()),
        });
        Ok(HttpResponse::from_parts(head, HttpResponseBody::new(StreamBody::new(parts))))
    }
}

impl HttpService for Connections {
    // As `async_trait` writes it.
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

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[test]
    fn a_url_names_bucket_and_prefix() {
        let place = |url: &str| {
            let options = S3Options { url: url.to_owned(), ..S3Options::default() };
            options.place().map(|(bucket, prefix)| (bucket.to_owned(), prefix.to_owned())).ok()
        };
        let some = |bucket: &str, prefix: &str| Some((bucket.to_owned(), prefix.to_owned()));
        assert_eq!(place("s3://b"), some("b", ""));
        assert_eq!(place("s3://b/"), some("b", ""));
        assert_eq!(place("s3://b/x/y/"), some("b", "x/y"));
        for wrong in ["", "b", "s3://", "s3:///x", "https://b/x"] {
            assert_eq!(place(wrong), None, "{wrong}");
        }
    }

    #[tokio::test]
    async fn an_answer_that_stops_in_the_middle_is_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/bucket", listener.local_addr().expect("bound"));
        let server = async {
            let (mut connection, _) = listener.accept().await.expect("a client");
            connection.read_u8().await.expect("a request");
            connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf").await.expect("it listens");
            std::future::pending::<()>().await;
        };
        let connections = Connections::new(Arc::default(), Duration::from_millis(100)).expect("a client");
        let request = HttpRequest::new(HttpRequestBody::empty());
        let (mut head, body) = request.into_parts();
        head.uri = url.parse().expect("a URL");
        let answer = async {
            let response = connections.send(HttpRequest::from_parts(head, body)).await.expect("it begins");
            response.into_body().bytes().await.expect_err("it has no end")
        };
        tokio::select! {
            () = server => unreachable!("it never ends"),
            error = answer => assert_eq!(error.kind(), HttpErrorKind::Timeout),
        }
    }
}
