//! Projects and their volumes. Changes are Block Storage API requests, so its policies and quotas apply unchanged.

use crate::error::{Error, Result};
use crate::http::Call;
use ashlar_volume_api::core::names::ProjectName;
use ashlar_volume_api::core::quota::{self, Counter, Resource};
use ashlar_volume_api::core::{Caller, Fault, State, Volume, identity};
use ashlar_volume_api::http::Delegated;
use axum::Router;
use axum::body::Body;
use axum::http::{Method, Request, header};
use serde::Serialize;
use serde_json::Value;
use std::borrow::Cow;
use tower::ServiceExt;
use utoipa::ToSchema;

const GIB: u64 = 1 << 30;
const REPLY_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Serialize, ToSchema)]
pub struct Project {
    pub id: String,
    /// With Keystone, this is the id until a member of the project creates a volume.
    pub name: String,
}

impl Project {
    pub fn new(state: &State, id: &str) -> Project {
        let in_keystone = state.get::<ProjectName>(id).map_or(id, |project| &project.name);
        let name = state.get::<identity::Project>(id).map_or(in_keystone, |project| &project.name);
        Project { id: id.to_owned(), name: name.to_owned() }
    }

    pub fn keywords(&self) -> String {
        format!("{}\n{}", self.name, self.id)
    }
}

#[derive(Serialize, ToSchema)]
pub struct Quota {
    /// `volumes`, `snapshots`, `gigabytes`, `backups` or `backup_gigabytes`.
    pub resource: &'static str,
    pub used: u64,
    /// Null if unlimited.
    pub limit: Option<u64>,
}

pub fn quotas(state: &State, project: &str) -> [Quota; 5] {
    use Resource::{BackupGigabytes, Backups, Gigabytes, Snapshots, Volumes};
    [Volumes, Snapshots, Gigabytes, Backups, BackupGigabytes].map(|resource| {
        let counter = Counter::of(resource);
        let limit = quota::limit(state, project, &counter).try_into().ok();
        Quota { resource: resource.name(), used: state.used(project, &counter), limit }
    })
}

/// Returns a volume's id in this API. A record that no pool holds has no claim to its name in the cluster.
pub fn volume_id(record: &Volume) -> Cow<'_, str> {
    if record.is_placed() { record.cluster_name.as_str().into() } else { format!("volume-{}", record.id).into() }
}

pub fn display_name<'a>(chosen: Option<&'a str>, id: &'a str) -> &'a str {
    chosen.filter(|name| !name.trim().is_empty()).unwrap_or(id)
}

pub fn bytes(gib: u64) -> u64 {
    gib.saturating_mul(GIB)
}

/// Does not round, because that would charge quota that the user has not asked for.
pub fn whole_gib(bytes: u64) -> Result<u64> {
    match (bytes / GIB, bytes % GIB) {
        (gib @ 1.., 0) => Ok(gib),
        _ => Err(Error::invalid("The size of a project's volume must be a whole number of GiB, at least 1.")),
    }
}

/// The Block Storage API, as one user in one project.
pub struct VolumeApi {
    routes: Router,
    caller: Caller,
}

impl VolumeApi {
    /// An administrator acts within the given project, which therefore owns and pays for what is created.
    pub fn new(call: &Call, project: &str) -> Result<VolumeApi> {
        if !call.caller.sees(project) {
            return Err(Error::forbidden("Only an administrator can act in another project."));
        }
        let project_name = call.caller.project_name.clone().filter(|_| call.caller.project_id == project);
        let caller = Caller { project_id: project.to_owned(), project_name, ..call.caller.clone() };
        Ok(VolumeApi { routes: call.admin.volume_api.clone(), caller })
    }

    /// Creates a `volume`, `snapshot` or `attachment`, and returns its UUID.
    pub async fn create(&self, kind: &str, fields: Value) -> Result<String> {
        let reply = self.post(&format!("/{kind}s"), serde_json::json!({ kind: fields })).await?;
        reply[kind]["id"].as_str().map(str::to_owned).ok_or_else(Error::unexpected_reply)
    }

    pub async fn post(&self, path: &str, body: Value) -> Result<Value> {
        self.send(Method::POST, path, body.to_string().into()).await
    }

    pub async fn delete(&self, path: &str) -> Result<()> {
        self.send(Method::DELETE, path, Body::empty()).await.map(drop)
    }

    async fn send(&self, method: Method, path: &str, body: Body) -> Result<Value> {
        let request = Request::builder()
            .method(method)
            .uri(format!("/v3{path}"))
            .header("openstack-api-version", "volume 3.70")
            .header(header::CONTENT_TYPE, "application/json")
            .extension(Delegated(self.caller.clone()))
            .body(body)
            .map_err(Error::invalid)?;
        let Ok(response) = self.routes.clone().oneshot(request).await;
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), REPLY_BYTES_MAX).await;
        // Most actions answer without a body.
        let reply: Value = serde_json::from_slice(&body.map_err(|_| Error::unexpected_reply())?).unwrap_or_default();
        if status.is_success() {
            return Ok(reply);
        }
        let message = reply.as_object().and_then(|fault| fault.values().next()?["message"].as_str());
        Err(message.map_or_else(Error::unexpected_reply, |message| Fault::new(status.as_u16(), message).into()))
    }
}
