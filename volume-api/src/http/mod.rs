//! The API on the wire: paths, headers, JSON. Each file has the requests of one kind of thing; what they mean is said in `core`.
//! H1: every answer has `OpenStack-API-Version`, `Vary` and `x-openstack-request-id`, refusals too.
//! H2: nothing is looked at before the token is right, but for the versions documents and the identity service.

mod action;
mod attachments;
mod backends;
mod backups;
mod body;
mod call;
mod default_types;
mod document;
mod enter;
mod extensions;
mod fields;
mod group_snapshots;
mod group_types;
mod groups;
mod hosts;
mod identity;
mod json;
mod key_manager;
mod legacy_groups;
mod limits;
mod login;
mod manage;
mod messages;
mod metadata;
mod pages;
mod qos_specs;
mod quotas;
mod resource_filters;
mod serve;
mod services;
mod snapshots;
mod tls;
mod transfers;
mod versions;
mod volume_types;
mod volumes;

pub use body::{Body, NoContent};
pub(crate) use call::escape;
pub use call::{Call, Link, Links};
pub use enter::{AuthFuture, Authenticate, Delegated};
pub use identity::{IDENTITY_PATH, identity_routes};
pub use json::Written;
pub use key_manager::key_manager_routes;
pub use login::{Login, LoginFuture, Logins};
pub use serve::{Peer, ServeLimits, serve};

use crate::service::Service;
use ashlar_types::ClusterId;
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::get;
use std::sync::Arc;
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;

/// Of a request's body; as Cinder's `osapi_max_request_body_size`.
const BODY_BYTES_MAX: usize = 114_688;
const HEALTH_CHECK_PATH: &str = "/healthcheck";

/// What requests are answered with.
#[derive(Clone)]
pub struct Api {
    pub service: Arc<Service>,
    pub authenticate: Arc<dyn Authenticate>,
    /// Which gateway serves the volumes that hosts attach; empty: none does.
    pub gateway: String,
    /// Whether a host that cannot have iSCSI with CHAP is refused. From level 8, iSCSI has CHAP in any case.
    pub iscsi_chap: bool,
    /// `http://HOST:PORT` as clients reach it, where that is not what their requests name.
    pub public_endpoint: Option<String>,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api").field("public_endpoint", &self.public_endpoint).finish_non_exhaustive()
    }
}

#[derive(OpenApi)]
#[openapi(info(title = "Block Storage API v3"))]
struct Document;

/// All that is under `/v3`, with its description.
fn resources() -> OpenApiRouter<()> {
    OpenApiRouter::with_openapi(Document::openapi())
        .merge(volumes::routes())
        .merge(snapshots::routes())
        .merge(transfers::routes())
        .merge(manage::routes())
        .merge(attachments::routes())
        .merge(messages::routes())
        .merge(group_types::routes())
        .merge(groups::routes())
        .merge(group_snapshots::routes())
        .merge(legacy_groups::routes())
        .merge(services::routes())
        .merge(hosts::routes())
        .merge(backends::routes())
        .merge(extensions::routes())
        .merge(resource_filters::routes())
        .merge(volume_types::routes())
        .merge(default_types::routes())
        .merge(qos_specs::routes())
        .merge(quotas::routes())
        .merge(limits::routes())
        .merge(backups::routes())
}

/// The Block Storage API.
pub fn app(api: Api) -> Router {
    let (resources, document) = resources().split_for_parts();
    let document = Written::new(&document::complete(&document));
    let routes = Router::new()
        .nest("/v3", resources)
        .fallback(versions::no_such_page)
        .method_not_allowed_fallback(versions::no_such_method)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
    enter::around(routes.merge(versions::routes(document)), api)
}

/// Which cluster's API it is, for who starts one and waits for it.
pub const CLUSTER_HEADER: &str = "x-ashlar-cluster";

/// All that one instance serves: with the identity service and the key manager, where those are built in.
pub fn whole(app: Router, others: Option<Router>, cluster: &ClusterId) -> Router {
    let headers = [(CLUSTER_HEADER, cluster.to_string())];
    let own = Router::new().route(HEALTH_CHECK_PATH, get(async move || (headers, "OK")));
    own.merge(others.unwrap_or_default()).merge(app)
}
