//! Downloads an image over http or https, as a stream that the import's thread reads.

use ashlar_http_client::{BodyReader, Client, HttpError};
use ashlar_images::Input;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::body::{Body, Incoming};
use hyper::header::{AUTHORIZATION, LOCATION, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::time::timeout;
use url::{Position, Url};

const REDIRECTS_MAX: usize = 10;
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("the URL is not valid")]
    Invalid(#[from] url::ParseError),
    #[error("{0}:// is not supported; use an http or https URL, or a pipe")]
    Scheme(String),
    #[error("cannot download {url}")]
    Request { url: String, source: Box<dyn Error + Send + Sync> },
    #[error("{url} returned {status}")]
    Status { url: String, status: StatusCode },
    #[error("{url} redirects more than {REDIRECTS_MAX} times")]
    Redirects { url: String },
    #[error("{url} redirects from https to http, which is not followed")]
    Downgrade { url: String },
}

pub fn is_url(text: &str) -> bool {
    text.split_once("://")
        .is_some_and(|(scheme, _)| !scheme.is_empty() && scheme.chars().all(|c| c.is_ascii_alphanumeric()))
}

pub async fn download(text: &str) -> Result<Input, UrlError> {
    let mut url = Url::parse(text)?;
    let name = without_secrets(&url);
    for _ in 0..=REDIRECTS_MAX {
        if !matches!(url.scheme(), "http" | "https") {
            return Err(UrlError::Scheme(url.scheme().to_owned()));
        }
        let shown = without_secrets(&url);
        let response = get(&url).await.map_err(|source| UrlError::Request { url: shown.clone(), source })?;
        let location =
            response.headers().get(LOCATION).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        match (response.status(), location) {
            (StatusCode::OK, _) => {
                let body = response.into_body();
                let length = body.size_hint().exact().filter(|length| *length > 0);
                let from = Box::new(BodyReader::spawn(body, SILENCE_MAX, interrupted));
                return Ok(Input::Stream { name, from, length });
            }
            (status, Some(location)) if status.is_redirection() => {
                // A location that names a host replaces the credentials too, so they reach no other server.
                let next = url.join(&location)?;
                if url.scheme() == "https" && next.scheme() == "http" {
                    return Err(UrlError::Downgrade { url: shown });
                }
                url = next;
            }
            (status, _) => return Err(UrlError::Status { url: shown, status }),
        }
    }
    Err(UrlError::Redirects { url: name })
}

/// A password may be in the user part, and a signature in the query.
fn without_secrets(url: &Url) -> String {
    format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterPath])
}

async fn get(url: &Url) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
    let client = Client::for_url(url.as_str())?;
    let target = format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterQuery]);
    let mut request = Request::get(target).header(USER_AGENT, concat!("ashlar/", env!("CARGO_PKG_VERSION")));
    if !url.username().is_empty() || url.password().is_some() {
        let credentials = [url.username(), url.password().unwrap_or_default()].map(percent_decoded).join(":");
        request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials)));
    }
    let response = timeout(SILENCE_MAX, client.send(request.body(String::new())?)).await;
    Ok(response.map_err(|_| silence())??)
}

fn percent_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn silence() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the server sent nothing for {} s", SILENCE_MAX.as_secs()))
}

fn interrupted(error: HttpError) -> io::Error {
    match error {
        HttpError::Timeout(_) => silence(),
        error => io::Error::other(format!("the download was interrupted: {error}")),
    }
}
