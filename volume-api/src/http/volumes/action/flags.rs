//! What is only said of a volume: its status, whether one can boot from it or write to it.

use crate::core::Fault;
use crate::core::volume::{self, Reset};
use crate::http::fields::Flag;
use crate::http::{Call, NoContent};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use utoipa::ToSchema;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = VolumeResetStatus)]
pub(super) struct ResetStatus {
    status: Option<String>,
    /// `attached` or `detached`. The latter detaches the volume from all hosts.
    attach_status: Option<String>,
    migration_status: Option<String>,
}

pub(super) async fn reset_status(call: &Call, id: &str, body: ResetStatus) -> Result<Response, Fault> {
    call.caller.must_be_admin("volume_extension:volume_admin_actions:reset_status")?;
    let (status, attached) = (body.status.as_deref(), body.attach_status.as_deref());
    let reset = Reset::of_words(status, attached, body.migration_status.as_deref())?;
    call.take_away(|draft, there| volume::reset(draft, &call.caller, id, &reset, there)).await?;
    Ok(NoContent(202).into_response())
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetBootable {
    bootable: Flag,
}

pub(super) async fn set_bootable(call: &Call, id: &str, body: SetBootable) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:set_bootable")?;
    call.change(|draft| volume::set_bootable(draft, &call.caller, id, body.bootable.0)).await?;
    Ok(NoContent(200).into_response())
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetReadOnly {
    readonly: Flag,
}

pub(super) async fn set_read_only(call: &Call, id: &str, body: SetReadOnly) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:update_readonly_flag")?;
    call.change(|draft| volume::set_read_only(draft, &call.caller, id, body.readonly.0)).await?;
    Ok(NoContent(202).into_response())
}
