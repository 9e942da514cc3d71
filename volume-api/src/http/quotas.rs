//! `/os-quota-sets` and `/os-quota-class-sets`: what projects may have. The keys are resources, and those of each volume type:
//! `gigabytes`, `gigabytes_fast`.

use super::{Body, Call};
use crate::core::quota::{self, Counter};
use crate::core::{Fault, State};
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use serde::de::{Deserializer, Error};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(show, set, reset))
        .routes(routes!(defaults))
        .routes(routes!(show_class, set_class))
}

#[derive(Debug, Serialize, ToSchema)]
struct QuotaSetView {
    quota_set: Quotas,
}

#[derive(Debug, Serialize, ToSchema)]
struct QuotaClassView {
    quota_class_set: Quotas,
}

#[derive(Debug, Serialize, ToSchema)]
struct Quotas {
    /// The project or quota class. Omitted in the response to an update.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(flatten)]
    quotas: BTreeMap<String, Quota>,
}

/// A limit of -1 means unlimited.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
enum Quota {
    Limit(i64),
    /// Returned with `usage=true`.
    Used {
        limit: i64,
        in_use: u64,
        /// Always 0: resources that are being created count as in use.
        reserved: u64,
    },
}

fn of_project(state: &State, project: &str, with_usage: bool) -> BTreeMap<String, Quota> {
    let quota = |counter: &Counter| {
        let limit = quota::limit(state, project, counter);
        match with_usage {
            true => Quota::Used { limit, in_use: state.used(project, counter), reserved: 0 },
            false => Quota::Limit(limit),
        }
    };
    Counter::all(state).iter().map(|counter| (counter.name(state), quota(counter))).collect()
}

fn of_class(state: &State, class: &str) -> BTreeMap<String, Quota> {
    let limits = quota::limits_of_class(state, class);
    limits.into_iter().map(|(name, limit)| (name, Quota::Limit(limit))).collect()
}

/// Other projects' are an administrator's business.
fn must_see(call: &Call, project: &str) -> Result<(), Fault> {
    let rule = "volume_extension:quotas:show";
    call.caller.must_be_reader(rule)?;
    if call.caller.sees(project) { Ok(()) } else { Err(Fault::forbidden(rule)) }
}

/// Shows a project's quotas, and its usage if `usage=true`.
#[utoipa::path(get, path = "/os-quota-sets/{id}", params(("id" = String, Path)), responses((status = 200, body = QuotaSetView)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<QuotaSetView>, Fault> {
    must_see(&call, &id)?;
    let quotas = call.read(|state| Ok(of_project(state, &id, call.query.flag("usage")))).await?;
    Ok(Json(QuotaSetView { quota_set: Quotas { id: Some(id), quotas } }))
}

/// Shows the default quotas.
#[utoipa::path(get, path = "/os-quota-sets/{id}/defaults", params(("id" = String, Path)), responses((status = 200, body = QuotaSetView)))]
async fn defaults(call: Call, Path(id): Path<String>) -> Result<Json<QuotaSetView>, Fault> {
    must_see(&call, &id)?;
    let quotas = call.read(|state| Ok(of_class(state, quota::DEFAULT_CLASS))).await?;
    Ok(Json(QuotaSetView { quota_set: Quotas { id: Some(id), quotas } }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = QuotaSet)]
#[serde(deny_unknown_fields)]
struct Set {
    quota_set: Limits,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetClass {
    quota_class_set: Limits,
}

/// Limits as numbers or numeric strings.
#[derive(Debug, ToSchema)]
struct Limits(BTreeMap<String, i64>);

impl<'de> Deserialize<'de> for Limits {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Limits, D::Error> {
        let mut limits = BTreeMap::new();
        for (key, value) in BTreeMap::<String, Value>::deserialize(deserializer)? {
            // Clients send back what they were told.
            if key == "id" || key == "tenant_id" {
                continue;
            }
            let limit = value.as_i64().or_else(|| value.as_str()?.trim().parse().ok());
            let name = || key.chars().take(100).collect::<String>();
            let limit = limit.ok_or_else(|| D::Error::custom(format!("{} must be an integer", name())))?;
            limits.insert(key, limit);
        }
        Ok(Limits(limits))
    }
}

/// Updates a project's quotas.
#[utoipa::path(put, path = "/os-quota-sets/{id}", params(("id" = String, Path)), request_body = Set, responses((status = 200, body = QuotaSetView)))]
async fn set(call: Call, Path(id): Path<String>, Body(body): Body<Set>) -> Result<Json<QuotaSetView>, Fault> {
    call.caller.must_be_admin("volume_extension:quotas:update")?;
    if body.quota_set.0.is_empty() {
        return Err(Fault::bad_request("Invalid input: quota_set does not have enough properties."));
    }
    call.change(|draft| quota::set(draft, &id, &body.quota_set.0)).await?;
    Ok(Json(QuotaSetView { quota_set: Quotas { id: None, quotas: call.look(|state| of_project(state, &id, false)) } }))
}

/// Resets a project's quotas to the defaults.
#[utoipa::path(delete, path = "/os-quota-sets/{id}", params(("id" = String, Path)), responses((status = 200)))]
async fn reset(call: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    call.caller.must_be_admin("volume_extension:quotas:delete")?;
    call.change(|draft| {
        quota::reset(draft, &id);
        Ok(())
    })
    .await?;
    Ok(StatusCode::OK)
}

/// Shows a quota class. The class `default` applies to projects without their own quotas.
#[utoipa::path(get, path = "/os-quota-class-sets/{id}", params(("id" = String, Path)), responses((status = 200, body = QuotaClassView)))]
async fn show_class(call: Call, Path(id): Path<String>) -> Result<Json<QuotaClassView>, Fault> {
    call.caller.must_see_all("volume_extension:quota_classes:get")?;
    let quotas = call.read(|state| Ok(of_class(state, &id))).await?;
    Ok(Json(QuotaClassView { quota_class_set: Quotas { id: Some(id), quotas } }))
}

/// Updates a quota class.
#[utoipa::path(put, path = "/os-quota-class-sets/{id}", params(("id" = String, Path)), request_body = SetClass, responses((status = 200, body = QuotaClassView)))]
async fn set_class(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<SetClass>,
) -> Result<Json<QuotaClassView>, Fault> {
    call.caller.must_be_admin("volume_extension:quota_classes:update")?;
    call.change(|draft| quota::set_class(draft, &id, &body.quota_class_set.0)).await?;
    Ok(Json(QuotaClassView { quota_class_set: Quotas { id: None, quotas: call.look(|state| of_class(state, &id)) } }))
}
