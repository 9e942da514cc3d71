//! `/qos-specs`. To give them to types, and take them away, is asked by GET: so it has always been.

use super::{Body, Call, Link, NoContent};
use crate::core::qos::{self, QosSpecs};
use crate::core::volume_type::Specs;
use crate::core::{Draft, Fault};
use axum::Json;
use axum::extract::Path;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(show, set, delete))
        .routes(routes!(unset))
        .routes(routes!(associations))
        .routes(routes!(associate))
        .routes(routes!(disassociate))
        .routes(routes!(disassociate_all))
}

#[derive(Debug, Serialize, ToSchema)]
struct QosView {
    id: String,
    name: String,
    consumer: String,
    specs: Specs,
}

impl QosView {
    fn new(qos: &QosSpecs) -> QosView {
        let QosSpecs { id, name, consumer, specs, .. } = qos.clone();
        QosView { id, name, consumer, specs }
    }
}

#[derive(Debug, Serialize, ToSchema)]
struct QosViews {
    qos_specs: Vec<QosView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    qos_specs_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedQos {
    qos_specs: QosView,
    #[schema(value_type = Vec<Object>)]
    links: [Link; 2],
}

impl WrappedQos {
    fn new(qos: &QosSpecs, call: &Call) -> WrappedQos {
        WrappedQos { qos_specs: QosView::new(qos), links: call.links.of("qos-specs", &qos.id) }
    }
}

/// Lists all QoS specs.
#[utoipa::path(get, path = "/qos-specs", responses((status = 200, body = QosViews)))]
async fn list(call: Call) -> Result<Json<QosViews>, Fault> {
    call.caller.must_see_all("volume_extension:qos_specs_manage:get_all")?;
    let page = call.read(|state| call.page_of(state.all::<QosSpecs>().cloned().collect(), &call.query)).await?;
    Ok(Json(QosViews {
        qos_specs: page.rows.iter().map(|qos| QosView::new(qos)).collect(),
        qos_specs_links: call.next(&page),
    }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = QosSpecsCreate)]
#[serde(deny_unknown_fields)]
struct Create {
    qos_specs: CreateBody,
}

/// The name and the specs in one flat object. The spec `consumer` is `front-end`, `back-end` or `both`.
#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = QosSpecsCreateBody)]
struct CreateBody {
    name: String,
    #[serde(flatten)]
    specs: Specs,
}

/// Creates QoS specs.
#[utoipa::path(post, path = "/qos-specs", request_body = Create, responses((status = 200, body = WrappedQos)))]
async fn create(call: Call, Body(body): Body<Create>) -> Result<Json<WrappedQos>, Fault> {
    call.caller.must_be_admin("volume_extension:qos_specs_manage:create")?;
    let (id, body) = (Uuid::new_v4(), body.qos_specs);
    let made = call.change(|draft| qos::create(draft, id, &body.name, &body.specs)).await?.value;
    Ok(Json(WrappedQos::new(&made, &call)))
}

/// Shows the QoS specs with this ID.
#[utoipa::path(get, path = "/qos-specs/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedQos)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedQos>, Fault> {
    call.caller.must_see_all("volume_extension:qos_specs_manage:get")?;
    let found = call.read(|state| qos::find(state, &id).cloned()).await?;
    Ok(Json(WrappedQos::new(&found, &call)))
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = QosSpecsSet)]
#[serde(deny_unknown_fields)]
struct Set {
    qos_specs: Specs,
}

/// Adds or updates keys of QoS specs.
#[utoipa::path(put, path = "/qos-specs/{id}", params(("id" = String, Path)), request_body = Set, responses((status = 200, body = Set)))]
async fn set(call: Call, Path(id): Path<String>, Body(body): Body<Set>) -> Result<Json<Set>, Fault> {
    call.caller.must_be_admin("volume_extension:qos_specs_manage:update")?;
    call.change(|draft| qos::set(draft, &id, &body.qos_specs)).await?;
    Ok(Json(body))
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = QosSpecsUnset)]
#[serde(deny_unknown_fields)]
struct Unset {
    keys: Vec<String>,
}

/// Deletes keys from QoS specs.
#[utoipa::path(put, path = "/qos-specs/{id}/delete_keys", params(("id" = String, Path)), request_body = Unset, responses((status = 202)))]
async fn unset(call: Call, Path(id): Path<String>, Body(body): Body<Unset>) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("volume_extension:qos_specs_manage:delete")?;
    let mut keys = body.keys;
    let all = keys.len();
    keys.sort_unstable();
    keys.dedup();
    if keys.len() != all || keys.iter().any(|key| !(1..=255).contains(&key.chars().count())) {
        return Err(Fault::bad_request("Invalid input: keys must be unique and have 1 to 255 characters."));
    }
    call.change(|draft| qos::unset(draft, &id, &keys)).await?;
    Ok(NoContent(202))
}

/// Deletes QoS specs. Requires `force=true` if they are associated with a volume type.
#[utoipa::path(delete, path = "/qos-specs/{id}", params(("id" = String, Path)), responses((status = 202)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("volume_extension:qos_specs_manage:delete")?;
    let force = call.query.flag("force");
    call.change(|draft| qos::delete(draft, &id, force)).await?;
    Ok(NoContent(202))
}

#[derive(Debug, Serialize, ToSchema)]
struct Associations {
    qos_associations: Vec<Association>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Association {
    association_type: &'static str,
    name: String,
    id: String,
}

/// Lists the volume types that are associated with the QoS specs.
#[utoipa::path(get, path = "/qos-specs/{id}/associations", params(("id" = String, Path)), responses((status = 200, body = Associations)))]
async fn associations(call: Call, Path(id): Path<String>) -> Result<Json<Associations>, Fault> {
    call.caller.must_see_all("volume_extension:qos_specs_manage:get_all")?;
    let found = call.read(|state| {
        qos::find(state, &id)?;
        let types = qos::types_of(state, &id).map(|volume_type| Association {
            association_type: "volume_type",
            name: volume_type.name.clone(),
            id: volume_type.id.clone(),
        });
        Ok(types.collect())
    });
    Ok(Json(Associations { qos_associations: found.await? }))
}

async fn with_type(call: &Call, make: impl Fn(&mut Draft<'_>, &str) -> Result<(), Fault>) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("volume_extension:qos_specs_manage:update")?;
    let type_id = call.query.get("vol_type_id").filter(|id| !id.is_empty());
    let type_id = type_id.ok_or_else(|| Fault::bad_request("Volume Type id must not be None."))?;
    call.change(|draft| make(draft, type_id)).await?;
    Ok(NoContent(202))
}

/// Associates the QoS specs with the volume type `vol_type_id`.
#[utoipa::path(get, path = "/qos-specs/{id}/associate", params(("id" = String, Path), ("vol_type_id" = String, Query)), responses((status = 202)))]
async fn associate(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    with_type(&call, |draft, type_id| qos::associate(draft, &id, type_id)).await
}

/// Disassociates the QoS specs from the volume type `vol_type_id`.
#[utoipa::path(get, path = "/qos-specs/{id}/disassociate", params(("id" = String, Path), ("vol_type_id" = String, Query)), responses((status = 202)))]
async fn disassociate(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    with_type(&call, |draft, type_id| qos::disassociate(draft, &id, type_id)).await
}

/// Disassociates the QoS specs from all volume types.
#[utoipa::path(get, path = "/qos-specs/{id}/disassociate_all", params(("id" = String, Path)), responses((status = 202)))]
async fn disassociate_all(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("volume_extension:qos_specs_manage:update")?;
    call.change(|draft| qos::disassociate_all(draft, &id)).await?;
    Ok(NoContent(202))
}
