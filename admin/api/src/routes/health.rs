//! The health report, and muting its checks.

use super::apply;
use crate::error::{Error, Result};
use crate::http::{Body, Call};
use ashlar_health::{Code, Report, Severity};
use ashlar_types::control::ControlRequest;
use axum::Json;
use axum::response::NoContent;
use serde::Deserialize;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMute {
    code: String,
    /// The default is all subjects.
    subject: Option<String>,
    #[serde(deserialize_with = "ashlar_types::deserialize_seconds")]
    seconds: u64,
    #[serde(default)]
    reason: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Unmute {
    code: String,
    subject: Option<String>,
}

/// Shows the same report as `ashlar health --json`.
#[utoipa::path(get, path = "/health", responses((status = 200, body = Report)))]
pub async fn show_health(call: Call) -> Result<Json<Report>> {
    Ok(Json(call.admin.monitor.cluster().await?.current_health().clone()))
}

/// Mutes a check for a time. A muted warning shows again if it becomes an error.
#[utoipa::path(post, path = "/health/mute", request_body = NewMute, responses((status = 204)))]
pub async fn mute_check(call: Call, Body(mute): Body<NewMute>) -> Result<NoContent> {
    let NewMute { code, subject, seconds, reason } = mute;
    let (code, subject) = (code.parse::<Code>().map_err(Error::invalid)?, subject.filter(|it| !it.is_empty()));
    if code == Code::MdsNoLeader {
        return Err(Error::invalid(format!("{code} cannot be muted, because the metadata service keeps the mutes.")));
    }
    let state = call.admin.monitor.current_cluster().await?;
    let error = state.health.problems.iter().chain(&state.health.muted).any(|it| {
        it.code == code && it.severity == Severity::Error && subject.as_ref().is_none_or(|own| *own == it.subject)
    });
    apply(&call, ControlRequest::HealthMute { code: code.to_string(), subject, reason, error, seconds, at: 0 }).await
}

/// Removes the mute of a subject. If the subject has none of its own, this removes the mute of the whole check.
#[utoipa::path(post, path = "/health/unmute", request_body = Unmute, responses((status = 204)))]
pub async fn unmute_check(call: Call, Body(unmute): Body<Unmute>) -> Result<NoContent> {
    let code = unmute.code.parse::<Code>().map_err(Error::invalid)?.to_string();
    let state = call.admin.monitor.current_cluster().await?;
    let has_own = state.snapshot.monitor.mutes.iter().any(|mute| mute.code == code && mute.subject == unmute.subject);
    apply(&call, ControlRequest::HealthUnmute { code, subject: unmute.subject.filter(|_| has_own) }).await
}
