//! Making volumes larger, or again what they were.

use crate::core::compute::{self, Event};
use crate::core::volume::{self, Extend, Grow, Status};
use crate::core::{Fault, Microversion};
use crate::http::fields::{Flag, Size};
use crate::http::{Call, NoContent};
use crate::service::ChangeError;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExtendBody {
    /// The size in GiB.
    new_size: Size,
}

pub(super) async fn extend(call: &Call, id: &str, body: ExtendBody) -> Result<Response, Fault> {
    call.caller.must_be_member("volume:extend")?;
    let extend = Extend { size: body.new_size.0, while_in_use: call.version >= Microversion(42) };
    let tells = call.api.service.compute_task();
    let grown = call.change(|draft| {
        volume::extend(draft, &call.caller, id, extend, Grow::Now)?;
        compute::tell(draft, tells, Event::Extended, id, &call.request_id);
        Ok(())
    });
    if let Err(error) = grown.await {
        let (ChangeError::Refused(_) | ChangeError::Transient(_)) = error else { return Err(error.into()) };
        let later = Grow::Later(Uuid::new_v4());
        call.change(|draft| volume::extend(draft, &call.caller, id, extend, later)).await?;
    }
    Ok(NoContent(202).into_response())
}

/// Cinder leaves this to administrators, but the CSI controller has only a member's credential.
pub(super) async fn clear_error(call: &Call, id: &str) -> Result<Response, Fault> {
    call.caller.must_be_member("volume:extend")?;
    call.change(|draft| volume::clear_extend_error(draft, &call.caller, id)).await?;
    Ok(NoContent(202).into_response())
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = ExtendCompletion)]
#[serde(deny_unknown_fields)]
pub(super) struct Completion {
    #[serde(rename = "error")]
    _error: Option<Flag>,
}

/// From the compute service, for backends that have it do a part of the extension. Ours do all of it, so there is never one to complete.
pub(super) async fn complete(call: &Call, id: &str, _: Completion) -> Result<Response, Fault> {
    call.since(71)?;
    call.caller.must_be_admin("volume:extend_volume_completion")?;
    let volume = call.read(|state| volume::visible(state, &call.caller, id).cloned()).await?;
    volume.must_be(&[Status::Extending], "to complete its extension")?;
    Err(Fault::bad_request(
        "Invalid volume: The volume is not waiting for the compute service to complete an extension.",
    ))
}

#[derive(Debug, Deserialize, ToSchema)]
pub(super) struct Revert {
    snapshot_id: Option<String>,
}

pub(super) async fn revert(call: &Call, id: &str, body: Revert) -> Result<Response, Fault> {
    call.since(40)?;
    call.caller.must_be_member("volume:revert_to_snapshot")?;
    let snapshot = body.snapshot_id.unwrap_or_default();
    call.change(|draft| volume::revert(draft, &call.caller, id, &snapshot)).await?;
    Ok(NoContent(202).into_response())
}
