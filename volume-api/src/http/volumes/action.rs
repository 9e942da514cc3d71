//! `POST /volumes/{id}/action`: an object whose only key names the action and has what it takes. One line here for each.

mod attach;
mod flags;
mod image;
mod image_metadata;
mod placing;
mod size;

use super::super::action::{no_such_action, read, single};
use super::super::{Body, Call};
use super::image::token;
use crate::core::Fault;
use axum::extract::Path;
use axum::http::HeaderMap;
use axum::response::Response;
use serde_json::{Map, Value};

/// Runs a volume action. The only key of the body names the action, such as `os-extend`.
#[utoipa::path(
    post, path = "/volumes/{id}/action", params(("id" = String, Path)), request_body = std::collections::HashMap<String, Value>,
    responses((status = 200, description = "The action has completed."), (status = 202, description = "The action has completed or started."))
)]
pub(super) async fn act(
    call: Call,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<Map<String, Value>>,
) -> Result<Response, Fault> {
    let (name, content) = single(body)?;
    let (call, id, token) = (&call, id.as_str(), token(&headers));
    match name.as_str() {
        "os-reserve" => attach::reserve(call, id).await,
        "os-unreserve" => attach::unreserve(call, id).await,
        "os-begin_detaching" => attach::begin_detaching(call, id).await,
        "os-roll_detaching" => attach::roll_detaching(call, id).await,
        "os-attach" => attach::attach(call, id, read(content)?).await,
        "os-detach" => attach::detach(call, id, read(content)?, false).await,
        "os-force_detach" => attach::detach(call, id, read(content)?, true).await,
        "os-initialize_connection" => attach::initialize(call, id, read(content)?).await,
        "os-terminate_connection" => attach::terminate(call, id, read(content)?).await,
        "os-extend" => size::extend(call, id, read(content)?).await,
        "os-extend_volume_completion" => size::complete(call, id, read(content)?).await,
        "ashlar-clear_extend_error" => size::clear_error(call, id).await,
        "revert" => size::revert(call, id, read(content)?).await,
        "os-force_delete" => super::delete::force(call, id).await,
        "os-retype" => placing::retype(call, id, read(content)?).await,
        "os-migrate_volume" => placing::migrate(call, id, read(content)?).await,
        "os-migrate_volume_completion" => placing::complete(call, id, read(content)?).await,
        "os-unmanage" => placing::unmanage(call, id).await,
        "os-reset_status" => flags::reset_status(call, id, read(content)?).await,
        "os-set_bootable" => flags::set_bootable(call, id, read(content)?).await,
        "os-update_readonly_flag" => flags::set_read_only(call, id, read(content)?).await,
        "os-volume_upload_image" => image::upload(call, id, token, read(content)?).await,
        "os-reimage" => image::reimage(call, id, token, read(content)?).await,
        "os-set_image_metadata" => image_metadata::set(call, id, read(content)?).await,
        "os-show_image_metadata" => image_metadata::show(call, id).await,
        "os-unset_image_metadata" => image_metadata::unset(call, id, read(content)?).await,
        _ => Err(no_such_action(&name)),
    }
}
