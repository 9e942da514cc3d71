//! A bucket, as far as backups ask for one: <https://docs.aws.amazon.com/AmazonS3/latest/API/>. It takes requests that are signed with its key.
//! Like a bucket with Object Lock, it is versioned and requires a checksum with each upload.

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::{Query, Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

pub const KEY: &str = "bucketkey";

#[derive(Clone, Default)]
pub struct Bucket {
    objects: Arc<Mutex<BTreeMap<String, Bytes>>>,
    is_full: Arc<AtomicBool>,
    denies_deletions: Arc<AtomicBool>,
}

impl Bucket {
    /// With its address. It is served for as long as the test runs.
    pub async fn serve() -> (Bucket, String) {
        let bucket = Bucket::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
        let router = Router::new().fallback(answer).with_state(bucket.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        (bucket, endpoint)
    }

    pub fn keys(&self) -> Vec<String> {
        self.objects.lock().expect("nobody panicked").keys().cloned().collect()
    }

    /// Stores an empty object, as another program would.
    pub fn put(&self, key: &str) {
        self.objects.lock().expect("nobody panicked").insert(key.to_owned(), Bytes::new());
    }

    /// From now on it refuses all uploads, even empty ones.
    pub fn exceed_quota(&self) {
        self.is_full.store(true, Ordering::SeqCst);
    }

    pub fn deny_deletions(&self) {
        self.denies_deletions.store(true, Ordering::SeqCst);
    }

    fn list(&self, prefix: &str) -> String {
        let objects = self.objects.lock().expect("nobody panicked");
        // No lock expires, and the server's clock agrees with the host's.
        let now = jiff::Timestamp::now();
        let (mut contents, mut folders) = (String::new(), BTreeSet::new());
        for (key, content) in objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
            match key[prefix.len()..].find('/') {
                Some(end) => {
                    folders.insert(&key[..=prefix.len() + end]);
                }
                None => contents.push_str(&format!(
                    "<Contents><Key>{key}</Key><LastModified>{now}</LastModified><Size>{}</Size></Contents>",
                    content.len()
                )),
            }
        }
        let folders =
            folders.iter().map(|folder| format!("<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>"));
        format!("<ListBucketResult>{contents}{}</ListBucketResult>", folders.collect::<String>())
    }

    fn delete(&self, wishes: &str) -> String {
        let keys = wishes.split("<Key>").skip(1).filter_map(|rest| rest.split("</Key>").next());
        let mut deleted = String::new();
        for key in keys {
            if self.denies_deletions.load(Ordering::SeqCst) {
                deleted.push_str(&format!("<Error><Key>{key}</Key><Code>AccessDenied</Code><Message/></Error>"));
                continue;
            }
            self.objects.lock().expect("nobody panicked").remove(key);
            deleted.push_str(&format!("<Deleted><Key>{key}</Key></Deleted>"));
        }
        format!("<DeleteResult>{deleted}</DeleteResult>")
    }
}

async fn answer(
    State(bucket): State<Bucket>,
    Query(query): Query<BTreeMap<String, String>>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let signature = head.headers.get("authorization").and_then(|value| value.to_str().ok()).unwrap_or_default();
    if !signature.starts_with(&format!("AWS4-HMAC-SHA256 Credential={KEY}/")) {
        return StatusCode::FORBIDDEN.into_response();
    }
    let body = to_bytes(body, 8 << 20).await.expect("a whole body");
    let Some(path) = head.uri.path().strip_prefix("/bucket") else { return StatusCode::NOT_FOUND.into_response() };
    let key = path.trim_start_matches('/').to_owned();
    let marks = [("etag", "\"e\""), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"), ("x-amz-version-id", "v")];
    match head.method {
        Method::GET if key.is_empty() => {
            assert_eq!(query["delimiter"], "/");
            bucket.list(query.get("prefix").map_or("", String::as_str)).into_response()
        }
        Method::GET => match bucket.objects.lock().expect("nobody panicked").get(&key) {
            Some(content) => match head.headers.get("range").and_then(|range| range.to_str().ok()) {
                Some(range) => {
                    let last: usize = range.strip_prefix("bytes=0-").expect("a prefix").parse().expect("a number");
                    let range = [("content-range", format!("bytes 0-{last}/{}", content.len()))];
                    (StatusCode::PARTIAL_CONTENT, marks, range, content.slice(..=last)).into_response()
                }
                None => (marks, content.clone()).into_response(),
            },
            None => StatusCode::NOT_FOUND.into_response(),
        },
        Method::PUT if !head.headers.contains_key("x-amz-checksum-sha256") => StatusCode::BAD_REQUEST.into_response(),
        Method::PUT if bucket.is_full.load(Ordering::SeqCst) => {
            (StatusCode::FORBIDDEN, "<Error><Code>QuotaExceeded</Code></Error>").into_response()
        }
        Method::PUT => {
            bucket.objects.lock().expect("nobody panicked").insert(key, body);
            marks.into_response()
        }
        Method::POST if query.contains_key("delete") => {
            bucket.delete(std::str::from_utf8(&body).expect("XML")).into_response()
        }
        other => panic!("nobody asks for {other}"),
    }
}
