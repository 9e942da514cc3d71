//! Requests to Glance: <https://docs.openstack.org/api-ref/image/v2/>. Each with the token of whom it is for (G1).

use super::{SetUpError, Upload};
use crate::core::image::Image;
use crate::http::escape;
use ashlar_http_client::{Client, HttpError, is_http_url, read_body, within};
use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Until an answer begins. What it stores lies with yet other services.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Without a byte that it takes, or until it says that it has all.
const UPLOAD_SILENCE_MAX: Duration = Duration::from_secs(300);
const ANSWER_BYTES_MAX: usize = 4 << 20;
const REASON_CHARS_MAX: usize = 200;

type Body = Either<Full<Bytes>, Upload>;

/// See the header of this file.
pub struct Glance {
    url: String,
    http: Client<Body>,
}

#[derive(Debug, thiserror::Error)]
pub enum GlanceError {
    #[error("the image service did not respond")]
    Late,
    #[error("the image service can't be reached: {0}")]
    Http(#[source] HttpError),
    #[error("the image service sent an incomplete response: {0}")]
    Body(HttpError),
    #[error("the image service returned {status}: {reason}")]
    Refused { status: StatusCode, reason: String },
    #[error("invalid response from Glance: {0}")]
    Form(#[from] serde_json::Error),
    #[error("the token is not a valid HTTP header value")]
    Header(#[from] hyper::http::Error),
}

impl From<HttpError> for GlanceError {
    fn from(error: HttpError) -> GlanceError {
        match error {
            HttpError::Timeout(_) => GlanceError::Late,
            HttpError::Proxy(_) | HttpError::NoResponse(_) => GlanceError::Http(error),
            HttpError::Incomplete(_) | HttpError::TooLarge => GlanceError::Body(error),
        }
    }
}

impl GlanceError {
    /// Whether the same may be answered otherwise a moment later. A token that has ended gets a successor.
    pub fn may_pass(&self) -> bool {
        match self {
            GlanceError::Late | GlanceError::Http(_) | GlanceError::Body(_) => true,
            GlanceError::Refused { status, .. } => {
                status.is_server_error() || [401, 408, 429].contains(&status.as_u16())
            }
            GlanceError::Form(_) | GlanceError::Header(_) => false,
        }
    }
}

/// An image that is to be, without data yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewImage {
    pub name: String,
    pub disk_format: String,
    pub visibility: String,
    pub is_protected: bool,
    /// What else is known of it.
    pub properties: Vec<(String, String)>,
}

impl NewImage {
    fn into_json(self) -> Value {
        let properties = self.properties.into_iter().map(|(key, value)| (key, Value::String(value)));
        let mut image: Map<String, Value> = properties.collect();
        let mut put = |key: &str, value: Value| drop(image.insert(key.to_owned(), value));
        put("name", self.name.into());
        put("disk_format", self.disk_format.into());
        put("container_format", "bare".into());
        put("protected", self.is_protected.into());
        put("visibility", self.visibility.into());
        Value::Object(image)
    }
}

#[derive(Deserialize)]
struct Images {
    images: Vec<Image>,
}

impl Glance {
    pub fn new(url: &str) -> Result<Glance, SetUpError> {
        if !is_http_url(url) {
            return Err(SetUpError::Url(url.to_owned()));
        }
        let http = Client::for_url(url).map_err(SetUpError::Roots)?;
        Ok(Glance { url: url.trim_end_matches('/').to_owned(), http })
    }

    /// `None`: there is none of this id for whom the token is.
    pub async fn show(&self, token: &str, id: &str) -> Result<Option<Image>, GlanceError> {
        match self.ask(token, Method::GET, &path(id, ""), None).await {
            Ok(body) => Ok(Some(serde_json::from_slice(&body)?)),
            Err(GlanceError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the URLs of an image's data. Glance shows them to users with the role `service`.
    pub async fn locations(&self, token: &str, id: &str) -> Result<Vec<String>, GlanceError> {
        let body = self.ask(token, Method::GET, &path(id, "/locations"), None).await?;
        let locations: Vec<Value> = serde_json::from_slice(&body)?;
        Ok(locations.iter().filter_map(|location| location["url"].as_str()).map(str::to_owned).collect())
    }

    /// Two at most: then the name says too little.
    pub async fn named(&self, token: &str, name: &str) -> Result<Vec<Image>, GlanceError> {
        let body = self.ask(token, Method::GET, &format!("?limit=2&name={}", escape(name)), None).await?;
        Ok(serde_json::from_slice::<Images>(&body)?.images)
    }

    pub async fn create(&self, token: &str, image: NewImage) -> Result<Image, GlanceError> {
        let body = self.ask(token, Method::POST, "", Some(("application/json", image.into_json()))).await?;
        Ok(serde_json::from_slice(&body)?)
    }

    /// Also one that is protected. One that is gone already is no failure.
    pub async fn delete(&self, token: &str, id: &str) -> Result<(), GlanceError> {
        if self.show(token, id).await?.is_some_and(|image| image.protected) {
            let change = json!([{ "op": "replace", "path": "/protected", "value": false }]);
            let change = ("application/openstack-images-v2.1-json-patch", change);
            self.ask(token, Method::PATCH, &path(id, ""), Some(change)).await?;
        }
        match self.ask(token, Method::DELETE, &path(id, ""), None).await {
            Ok(_) | Err(GlanceError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The data of an image, which begin to arrive.
    pub async fn download(&self, token: &str, id: &str) -> Result<Incoming, GlanceError> {
        let request = self.request(token, Method::GET, &path(id, "/file")).body(Either::Left(Full::default()))?;
        let response = within(TIMEOUT, self.http.send(request)).await?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            _ => Err(refusal(response).await),
        }
    }

    pub async fn upload(&self, token: &str, id: &str, data: Upload) -> Result<(), GlanceError> {
        let sent = data.sent();
        let request = self.request(token, Method::PUT, &path(id, "/file"));
        let request = request.header(CONTENT_TYPE, "application/octet-stream").body(Either::Right(data))?;
        let mut response = std::pin::pin!(self.http.send(request));
        let response = loop {
            let before = sent.load(Ordering::Relaxed);
            match tokio::time::timeout(UPLOAD_SILENCE_MAX, &mut response).await {
                Ok(response) => break response?,
                Err(_) if sent.load(Ordering::Relaxed) > before => {}
                Err(_) => return Err(GlanceError::Late),
            }
        };
        if response.status().is_success() { Ok(()) } else { Err(refusal(response).await) }
    }

    fn request(&self, token: &str, method: Method, path: &str) -> hyper::http::request::Builder {
        let request = Request::builder().method(method).uri(format!("{}/v2/images{path}", self.url));
        request.header("x-auth-token", token)
    }

    async fn ask(
        &self,
        token: &str,
        method: Method,
        path: &str,
        body: Option<(&'static str, Value)>,
    ) -> Result<Bytes, GlanceError> {
        let request = self.request(token, method, path);
        let request = match body {
            Some((kind, body)) => {
                request.header(CONTENT_TYPE, kind).body(Either::Left(Full::new(Bytes::from(body.to_string()))))
            }
            None => request.body(Either::Left(Full::default())),
        };
        let response = within(TIMEOUT, self.http.send(request?)).await?;
        if response.status().is_success() { whole(response.into_body()).await } else { Err(refusal(response).await) }
    }
}

fn path(id: &str, rest: &str) -> String {
    format!("/{}{rest}", escape(id))
}

async fn whole(body: Incoming) -> Result<Bytes, GlanceError> {
    Ok(within(TIMEOUT, read_body(body, ANSWER_BYTES_MAX)).await?)
}

async fn refusal(response: Response<Incoming>) -> GlanceError {
    let status = response.status();
    let reason = whole(response.into_body()).await.unwrap_or_default();
    GlanceError::Refused { status, reason: without_tags(&String::from_utf8_lossy(&reason)) }
}

/// Glance says what is wrong in a page for people.
fn without_tags(page: &str) -> String {
    let body = page.split_once("<body>").map_or(page, |(_, body)| body);
    let text = body.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text));
    let words = text.flat_map(str::split_whitespace).collect::<Vec<&str>>().join(" ");
    words.chars().take(REASON_CHARS_MAX).collect()
}

impl std::fmt::Debug for Glance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Glance").field("url", &self.url).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_glance_says_is_read_out_of_its_page() {
        let page = "<html>\n <head>\n  <title>403 Forbidden</title>\n </head>\n <body>\n  <h1>403 Forbidden</h1>\n  \
                    Attribute &#x27;id&#x27; is reserved.<br /><br />\n\n\n </body>\n</html>";
        assert_eq!(without_tags(page), "403 Forbidden Attribute &#x27;id&#x27; is reserved.");
        assert_eq!(without_tags("no page"), "no page");
    }
}
