//! A small Glance over real connections, and the Keystone where the API's own user signs in. Of the Image API v2 it has what Cinder and its clients use.
//! As Glance it knows whose an image is by the token, has data taken once, breaks off where it can't go on, and answers refusals with a page.

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Frame;
use ring::digest::{SHA512, digest};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use tokio::net::TcpListener;
use uuid::Uuid;

/// What goes wrong, once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// In the middle of an image that somebody reads.
    BreaksOff,
    /// There, and never goes on.
    Stalls,
    /// It has no room for an image.
    Full,
}

struct Stored {
    fields: Map<String, Value>,
    data: Bytes,
}

#[derive(Default)]
struct Site {
    images: BTreeMap<String, Stored>,
    trouble: Option<Trouble>,
    /// Of who has read or written data.
    tokens: Vec<String>,
}

#[derive(Clone, Default)]
pub struct StandIn(Arc<Mutex<Site>>);

type Refusal = (StatusCode, Html<String>);

fn refuse(status: StatusCode, why: &str) -> Refusal {
    let page = format!(
        "<html>\n <head>\n  <title>{status}</title>\n </head>\n <body>\n  <h1>{status}</h1>\n  {why}<br /><br />\n </body>\n</html>"
    );
    (status, Html(page))
}

/// Tokens are those of support.rs, the API's own user's, and, with a '.', those of the built-in identity. `None`: he may do everything.
fn project(headers: &HeaderMap) -> Result<Option<String>, Refusal> {
    let token = headers.get("x-auth-token").and_then(|token| token.to_str().ok()).unwrap_or_default();
    match token.split_once(':') {
        Some(("own", _)) => Ok(None),
        Some((project, _)) => Ok(Some(project.to_owned())),
        None if token.contains('.') => Ok(None),
        None => Err(refuse(StatusCode::UNAUTHORIZED, "This server could not verify that you are authorized.")),
    }
}

impl Stored {
    fn is_seen(&self, project: &Option<String>) -> bool {
        project.is_none() || self.fields["visibility"] == "public" || self.fields["owner"] == json!(project)
    }

    fn take_data(&mut self, data: Bytes) {
        let hash: String = digest(&SHA512, &data).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let virtual_size = match self.fields["disk_format"] == "qcow2" {
            true => u64::from_be_bytes(data[24..32].try_into().expect("eight bytes")),
            false => data.len() as u64,
        };
        let known = json!({
            "status": "active", "size": data.len(), "virtual_size": virtual_size, "checksum": hash[..32],
            "os_hash_algo": "sha512", "os_hash_value": hash,
        });
        self.fields.extend(known.as_object().expect("an object").clone());
        self.data = data;
    }
}

impl StandIn {
    /// Its URL, and that of the Keystone.
    pub async fn start(&self) -> (String, String) {
        let routes = Router::new()
            .route("/v3/auth/tokens", post(sign_in))
            .route("/v2/images", get(list).post(create))
            .route("/v2/images/{id}", get(show).patch(change).delete(delete))
            .route("/v2/images/{id}/file", get(download).put(upload))
            .with_state(self.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(async move { axum::serve(listener, routes).await.expect("serves") });
        (format!("http://{address}"), format!("http://{address}/v3"))
    }

    fn site(&self) -> MutexGuard<'_, Site> {
        self.0.lock().expect("nobody panicked")
    }

    fn found<T>(
        &self,
        headers: &HeaderMap,
        id: &str,
        with: impl FnOnce(&mut Stored) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let project = project(headers)?;
        match self.site().images.get_mut(id).filter(|image| image.is_seen(&project)) {
            Some(image) => with(image),
            None => Err(refuse(StatusCode::NOT_FOUND, &format!("Failed to find image {id}"))),
        }
    }

    fn note(&self, headers: &HeaderMap) {
        self.site().tokens.push(headers["x-auth-token"].to_str().expect("text").to_owned());
    }

    /// An image of this project. `fields`: what else is said of it.
    pub fn put(&self, project: &str, fields: Value, data: Vec<u8>) -> String {
        let mut image = Stored { fields: new_fields(Some(project.to_owned())), data: Bytes::new() };
        image.fields.extend(fields.as_object().expect("an object").clone());
        image.take_data(data.into());
        self.add(image)
    }

    fn add(&self, image: Stored) -> String {
        let id = image.fields["id"].as_str().expect("an id").to_owned();
        self.site().images.insert(id.clone(), image);
        id
    }

    pub fn has(&self, id: &str) -> Option<(Value, Bytes)> {
        self.site().images.get(id).map(|image| (Value::Object(image.fields.clone()), image.data.clone()))
    }

    pub fn remove(&self, id: &str) {
        self.site().images.remove(id);
    }

    pub fn replace_data(&self, id: &str, data: Vec<u8>) {
        self.site().images.get_mut(id).expect("there").take_data(data.into());
    }

    /// The number of downloads and uploads that have started.
    pub fn transfers(&self) -> usize {
        self.site().tokens.len()
    }

    pub fn count(&self) -> usize {
        self.site().images.len()
    }

    pub fn set(&self, id: &str, field: &str, value: Value) {
        self.site().images.get_mut(id).expect("there").fields.insert(field.to_owned(), value);
    }

    pub fn goes_wrong(&self, trouble: Trouble) {
        self.site().trouble = Some(trouble);
    }

    /// Waits until a request has run into the trouble, which affects only one.
    pub async fn until_gone_wrong(&self) {
        let met = async {
            while self.site().trouble.is_some() {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(30), met).await.expect("a request for the data");
    }

    /// Of who has read or written data last.
    pub fn last_token(&self) -> String {
        self.site().tokens.last().expect("somebody has").clone()
    }
}

fn new_fields(owner: Option<String>) -> Map<String, Value> {
    let id = Uuid::new_v4().to_string();
    let fields = json!({
        "id": id, "owner": owner, "status": "queued", "name": null, "visibility": "shared", "protected": false, "os_hidden": false,
        "size": null, "virtual_size": null, "checksum": null, "os_hash_algo": null, "os_hash_value": null,
        "disk_format": "raw", "container_format": "bare", "min_disk": 0, "min_ram": 0, "tags": [],
        "created_at": "2026-01-01T00:00:00Z", "updated_at": "2026-01-01T00:00:00Z",
        "self": format!("/v2/images/{id}"), "file": format!("/v2/images/{id}/file"), "schema": "/v2/schemas/image",
    });
    fields.as_object().expect("an object").clone()
}

pub async fn sign_in(Json(body): Json<Value>) -> Response {
    if body["auth"]["identity"]["password"]["user"]["password"] != "secret" {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    let expires_at = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(1);
    let token = json!({ "token": { "user": { "id": "u" }, "roles": [], "expires_at": expires_at.to_string() } });
    (StatusCode::CREATED, [("x-subject-token", "own:admin")], Json(token)).into_response()
}

async fn list(
    State(site): State<StandIn>,
    headers: HeaderMap,
    Query(query): Query<BTreeMap<String, String>>,
) -> Result<Json<Value>, Refusal> {
    let project = project(&headers)?;
    let site = site.site();
    let named = site.images.values().filter(|image| image.is_seen(&project) && image.fields["name"] == query["name"]);
    let images: Vec<Value> = named.map(|image| Value::Object(image.fields.clone())).collect();
    Ok(Json(json!({ "images": images, "first": "/v2/images", "schema": "/v2/schemas/images" })))
}

async fn create(
    State(site): State<StandIn>,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> Result<(StatusCode, Json<Value>), Refusal> {
    let mut fields = new_fields(project(&headers)?);
    for (key, value) in body.as_object().expect("an object") {
        if ["status", "checksum", "size", "owner"].contains(&key.as_str()) || key.starts_with("os_glance") {
            return Err(refuse(StatusCode::FORBIDDEN, &format!("Attribute '{key}' is read-only.")));
        }
        fields.insert(key.clone(), value.clone());
    }
    site.add(Stored { fields: fields.clone(), data: Bytes::new() });
    Ok((StatusCode::CREATED, Json(Value::Object(fields))))
}

async fn show(State(site): State<StandIn>, headers: HeaderMap, Path(id): Path<String>) -> Result<Json<Value>, Refusal> {
    site.found(&headers, &id, |image| Ok(Json(Value::Object(image.fields.clone()))))
}

async fn change(
    State(site): State<StandIn>,
    headers: HeaderMap,
    Path(id): Path<String>,
    body: Bytes,
) -> Result<Json<Value>, Refusal> {
    assert_eq!(headers["content-type"], "application/openstack-images-v2.1-json-patch");
    let body: Vec<Value> = serde_json::from_slice(&body).expect("a list of changes");
    site.found(&headers, &id, |image| {
        for one in &body {
            assert_eq!(one["op"], "replace");
            let field = one["path"].as_str().expect("a path").trim_start_matches('/');
            image.fields.insert(field.to_owned(), one["value"].clone());
        }
        Ok(Json(Value::Object(image.fields.clone())))
    })
}

async fn delete(
    State(site): State<StandIn>,
    headers: HeaderMap,
    Path(id): Path<String>,
) -> Result<StatusCode, Refusal> {
    site.found(&headers, &id, |image| match image.fields["protected"] == true {
        true => Err(refuse(StatusCode::FORBIDDEN, &format!("Image {id} is protected and cannot be deleted."))),
        false => Ok(()),
    })?;
    site.site().images.remove(&id);
    Ok(StatusCode::NO_CONTENT)
}

/// The first half of an image, and then nothing, or the end of the connection.
struct Half(Option<Bytes>, Trouble);

impl hyper::body::Body for Half {
    type Data = Bytes;
    type Error = std::io::Error;
    fn poll_frame(mut self: Pin<&mut Half>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
        match (self.0.take(), self.1) {
            (Some(half), _) => Poll::Ready(Some(Ok(Frame::data(half)))),
            (None, Trouble::Stalls) => Poll::Pending,
            (None, _) => Poll::Ready(Some(Err(std::io::Error::other("the store is away")))),
        }
    }
}

async fn download(
    State(site): State<StandIn>,
    headers: HeaderMap,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let data = site.found(&headers, &id, |image| match image.fields["status"] == "active" {
        true => Ok(image.data.clone()),
        false => Err(refuse(StatusCode::NO_CONTENT, "")),
    })?;
    site.note(&headers);
    let length = data.len();
    let body = match site.site().trouble.take_if(|trouble| *trouble != Trouble::Full) {
        Some(trouble) => Body::new(Half(Some(data.slice(..length / 2)), trouble)),
        None => Body::from(data),
    };
    let kind = ("content-type", "application/octet-stream".to_owned());
    Ok(([kind, ("content-length", length.to_string())], body).into_response())
}

async fn upload(
    State(site): State<StandIn>,
    headers: HeaderMap,
    Path(id): Path<String>,
    body: Body,
) -> Result<StatusCode, Refusal> {
    assert_eq!(headers["content-type"], "application/octet-stream");
    site.found(&headers, &id, |image| match image.fields["status"] == "queued" {
        true => {
            image.fields.insert("status".to_owned(), "saving".into());
            Ok(())
        }
        false => Err(refuse(StatusCode::CONFLICT, "Image status transition to saving is not allowed")),
    })?;
    site.note(&headers);
    let data = body.collect().await.ok().map(|data| data.to_bytes());
    let is_full = site.site().trouble.take_if(|trouble| *trouble == Trouble::Full).is_some();
    site.found(&headers, &id, |image| match data.filter(|_| !is_full) {
        Some(data) => {
            image.take_data(data);
            Ok(StatusCode::NO_CONTENT)
        }
        None => {
            image.fields.insert("status".to_owned(), "queued".into());
            Err(refuse(StatusCode::PAYLOAD_TOO_LARGE, "Image storage media is full"))
        }
    })
}
