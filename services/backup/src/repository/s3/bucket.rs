//! The requests to a bucket that `object_store` has no call for: Object Lock, and the listing of versions.

use crate::RepositoryError;
use ashlar_types::lock::{Lock, LockMode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};
use jiff::Timestamp;
use md5::{Digest, Md5};
use object_store::aws::{AmazonS3, AwsAuthorizer};
use object_store::client::{HttpClient, HttpErrorKind, HttpRequest};
use object_store::path::Path;
use object_store::signer::Signer;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::time::Duration;

/// The pauses double from 100 ms on, and add up to 51 seconds.
const RETRIES_MAX: u32 = 9;

#[derive(Debug)]
pub(in crate::repository) struct Bucket {
    pub(super) store: AmazonS3,
    pub(super) client: HttpClient,
    pub(super) region: String,
    pub(super) prefix: Path,
    pub(super) is_paid_by_requester: bool,
}

struct Request<'a> {
    /// The permission that it needs, for messages.
    permission: &'static str,
    /// `None` for the bucket itself.
    path: Option<&'a Path>,
    query: &'a [(&'a str, &'a str)],
    /// A request with a body is a PUT.
    body: Option<String>,
    bypasses_governance: bool,
}

impl<'a> Request<'a> {
    fn get(permission: &'static str, path: Option<&'a Path>, query: &'a [(&'a str, &'a str)]) -> Request<'a> {
        Request { permission, path, query, body: None, bypasses_governance: false }
    }
}

/// A version of an object, or a delete marker.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::repository) struct Version {
    /// In [`Versions`], the rest of the key after the prefix that was listed.
    pub key: String,
    pub version_id: String,
    #[serde(rename = "LastModified", deserialize_with = "timestamp")]
    pub created_at: Timestamp,
    #[serde(default)]
    pub size: u64,
    #[serde(skip)]
    pub is_marker: bool,
}

#[derive(Debug, Default)]
pub(in crate::repository) struct Versions {
    pub entries: Vec<Version>,
    pub directories: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VersionsPage {
    is_truncated: bool,
    next_key_marker: Option<String>,
    next_version_id_marker: Option<String>,
    #[serde(default)]
    version: Vec<Version>,
    #[serde(default)]
    delete_marker: Vec<Version>,
    #[serde(default)]
    common_prefixes: Vec<Fields>,
}

/// The fields of all small documents.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Fields {
    code: String,
    message: String,
    mode: String,
    object_lock_enabled: String,
    prefix: String,
    retain_until_date: String,
    status: String,
}

impl Bucket {
    pub async fn has_object_lock(&self) -> Result<bool, RepositoryError> {
        match self
            .get::<Fields>(Request::get("s3:GetBucketObjectLockConfiguration", None, &[("object-lock", "")]))
            .await
        {
            Err(RepositoryError::Refused { code, .. }) if is_about_absent_lock(&code) => Ok(false),
            reply => Ok(reply?.object_lock_enabled == "Enabled"),
        }
    }

    pub async fn has_versions(&self) -> Result<bool, RepositoryError> {
        let reply: Fields = self.get(Request::get("s3:GetBucketVersioning", None, &[("versioning", "")])).await?;
        Ok(!reply.status.is_empty())
    }

    /// The retention of the object's current version, which may have ended.
    pub async fn retention(&self, path: &Path) -> Result<Option<Lock>, RepositoryError> {
        let reply =
            match self.get::<Fields>(Request::get("s3:GetObjectRetention", Some(path), &[("retention", "")])).await {
                Err(RepositoryError::Refused { code, .. }) if is_about_absent_lock(&code) => return Ok(None),
                reply => reply?,
            };
        let mode = [LockMode::Governance, LockMode::Compliance].into_iter().find(|mode| word(*mode) == reply.mode);
        let until = reply.retain_until_date.parse::<Timestamp>().ok().and_then(|at| at.as_second().try_into().ok());
        Ok(mode.zip(until).map(|(mode, until)| Lock { mode, until }))
    }

    /// Unless it `bypasses_governance`, the server refuses to shorten a retention, or to change its mode.
    pub async fn set_retention(
        &self,
        path: &Path,
        retention: Option<Lock>,
        bypasses_governance: bool,
    ) -> Result<(), RepositoryError> {
        let fields = retention.map(|Lock { mode, until }| {
            format!("<Mode>{}</Mode><RetainUntilDate>{}</RetainUntilDate>", word(mode), super::super::date(until))
        });
        let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
        let body = Some(format!(r#"<Retention xmlns="{namespace}">{}</Retention>"#, fields.unwrap_or_default()));
        let permission = if bypasses_governance { "s3:BypassGovernanceRetention" } else { "s3:PutObjectRetention" };
        let request = Request { permission, path: Some(path), query: &[("retention", "")], body, bypasses_governance };
        self.send(&request).await.map(drop)
    }

    /// Lists one directory, or else the keys that begin with the path.
    pub async fn versions(&self, path: &Path, is_directory: bool) -> Result<Versions, RepositoryError> {
        let mut prefix = self.key(path).to_string();
        prefix.extend((is_directory && !prefix.is_empty()).then_some('/'));
        let (mut all, mut markers) = (Versions::default(), [String::new(), String::new()]);
        loop {
            let mut query = vec![("versions", ""), ("prefix", prefix.as_str()), ("delimiter", "/")];
            let names = ["key-marker", "version-id-marker"].into_iter();
            query.extend(names.zip(markers.iter().map(String::as_str)).filter(|(_, value)| !value.is_empty()));
            let page: VersionsPage = self.get(Request::get("s3:ListBucketVersions", None, &query)).await?;
            let deletions = page.delete_marker.into_iter().map(|entry| Version { is_marker: true, ..entry });
            let relative = |entry: Version| Some(Version { key: entry.key.strip_prefix(&prefix)?.to_owned(), ..entry });
            all.entries.extend(page.version.into_iter().chain(deletions).filter_map(relative));
            let name = |entry: &Fields| Some(entry.prefix.strip_prefix(&prefix)?.strip_suffix('/')?.to_owned());
            all.directories.extend(page.common_prefixes.iter().filter_map(name));
            if !page.is_truncated {
                return Ok(all);
            }
            let next = [page.next_key_marker, page.next_version_id_marker].map(Option::unwrap_or_default);
            if next[0].is_empty() || next == markers {
                return Err(failure("the server sent a listing of versions that cannot be continued"));
            }
            markers = next;
        }
    }

    fn key(&self, path: &Path) -> Path {
        self.prefix.parts().chain(path.parts()).collect()
    }

    async fn get<T: DeserializeOwned>(&self, request: Request<'_>) -> Result<T, RepositoryError> {
        quick_xml::de::from_reader(&self.send(&request).await?[..]).map_err(failure)
    }

    async fn send(&self, request: &Request<'_>) -> Result<Bytes, RepositoryError> {
        let mut retries = 0;
        let (status, body) = loop {
            let reply = match self.client.execute(self.sign(request).await?).await {
                Ok(reply) => {
                    let status = reply.status();
                    reply.into_body().bytes().await.map(|body| (status, body))
                }
                Err(error) => Err(error),
            };
            let may_pass = match &reply {
                Ok((status, _)) => matches!(status.as_u16(), 408 | 429 | 500 | 502..=504),
                Err(error) => error.kind() == HttpErrorKind::Request,
            };
            if !may_pass || retries == RETRIES_MAX {
                break reply.map_err(failure)?;
            }
            tokio::time::sleep(Duration::from_millis(100 << retries)).await;
            retries += 1;
        };
        if status.is_success() {
            return Ok(body);
        }
        let Fields { code, message, .. } = quick_xml::de::from_reader(&body[..]).unwrap_or_default();
        Err(match request.path {
            // The second is the reply for a delete marker.
            Some(path) if code == "NoSuchKey" || status == StatusCode::METHOD_NOT_ALLOWED => {
                RepositoryError::Missing { path: path.to_string() }
            }
            _ => {
                let code = if code.is_empty() { status.to_string() } else { code };
                RepositoryError::Refused { permission: request.permission, code, message }
            }
        })
    }

    async fn sign(&self, request: &Request<'_>) -> Result<HttpRequest, RepositoryError> {
        // This is the only way to get the URL that `object_store` derives from its settings.
        let key = request.path.map_or(Path::ROOT, |path| self.key(path));
        let mut url = self.store.signed_url(Method::GET, &key, Duration::from_secs(1)).await?;
        url.query_pairs_mut().clear().extend_pairs(request.query);
        let mut signed = HttpRequest::new(request.body.clone().unwrap_or_default().into());
        *signed.uri_mut() = url.as_str().parse().map_err(failure)?;
        if let Some(body) = &request.body {
            *signed.method_mut() = Method::PUT;
            let checksum = HeaderValue::from_str(&STANDARD.encode(Md5::digest(body))).expect("Base64 is ASCII");
            signed.headers_mut().insert("content-md5", checksum);
        }
        if request.bypasses_governance {
            signed.headers_mut().insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
        }
        let credential = self.store.credentials().get_credential().await?;
        let authorizer = AwsAuthorizer::new(&credential, "s3", &self.region);
        authorizer.with_request_payer(self.is_paid_by_requester).try_authorize(&mut signed, None)?;
        Ok(signed)
    }
}

fn word(mode: LockMode) -> &'static str {
    match mode {
        LockMode::Governance => "GOVERNANCE",
        LockMode::Compliance => "COMPLIANCE",
    }
}

fn is_about_absent_lock(code: &str) -> bool {
    matches!(code, "ObjectLockConfigurationNotFoundError" | "NoSuchObjectLockConfiguration" | "NotImplemented")
}

fn timestamp<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Timestamp, D::Error> {
    String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
}

fn failure(source: impl Into<Box<dyn Error + Send + Sync>>) -> RepositoryError {
    object_store::Error::Generic { store: "S3", source: source.into() }.into()
}
