//! Images that are made of volumes, and volumes that are made anew from images.

use super::super::image::{fault, images};
use crate::core::image::{Asker, encrypted_with, passed_on};
use crate::core::{Fault, Volume, volume, volume_type};
use crate::glance::{GlanceError, NewImage};
use crate::http::fields::Flag;
use crate::http::{Call, NoContent};
use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use serde_json::json;
use utoipa::ToSchema;
use uuid::Uuid;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = VolumeUploadImage)]
pub(super) struct Upload {
    image_name: String,
    /// Allows an upload of a volume that is in use.
    force: Option<Flag>,
    #[serde(default)]
    disk_format: DiskFormat,
    #[serde(default, rename = "container_format")]
    _container_format: ContainerFormat,
    /// Available since microversion 3.1, like `protected`.
    visibility: Option<Visibility>,
    protected: Option<Flag>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum DiskFormat {
    #[default]
    Raw,
    Qcow2,
}

/// The disk image has no container.
#[derive(Clone, Copy, Debug, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ContainerFormat {
    #[default]
    Bare,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Visibility {
    Community,
    Public,
    Private,
    Shared,
}

pub(super) async fn upload(call: &Call, id: &str, token: &str, body: Upload) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:upload_image")?;
    if !(1..=255).contains(&body.image_name.chars().count()) {
        return Err(Fault::bad_request("Invalid input: image_name must have 1 to 255 characters."));
    }
    if (body.visibility.is_some() || body.protected.is_some()) && call.since(1).is_err() {
        return Err(Fault::bad_request("Invalid input: visibility and protected require microversion 3.1 or later."));
    }
    let force = body.force == Some(Flag(true));
    let volume = call.read(|state| volume::check_upload(state, &call.caller, id, force).cloned()).await?;
    if body.visibility == Some(Visibility::Public) {
        call.caller.must_be_admin("volume_extension:volume_actions:upload_public")?;
    }
    if volume.encryption_key_id.is_some() && body.disk_format != DiskFormat::Raw {
        return Err(Fault::bad_request(
            "An encrypted volume uploaded as an image must use 'raw' disk_format and 'bare' container_format, which are the defaults for these options.",
        ));
    }
    let (task, asker) = (Uuid::new_v4(), asker(call));
    let glance = &images(call)?.glance;
    let refused = |error: &GlanceError| Fault::bad_request(error.to_string());
    let made = glance.create(token, new_image(&volume, &body, task)).await;
    let image = made.map_err(|error| fault(error, refused))?.id;
    let begun = call.change(|draft| volume::upload(draft, &call.caller, id, force, (&image, task), &asker)).await;
    let volume = match begun {
        Ok(begun) => begun.value,
        Err(error) => {
            if let Err(error) = glance.delete(token, &image).await {
                tracing::warn!(image, %error, "cannot delete the empty Glance image after the upload failed to start");
            }
            return Err(error.into());
        }
    };
    let volume_type = call.look(|state| volume_type::of_volume(state, &volume).cloned());
    let answer = json!({ "os-volume_upload_image": {
        "id": volume.id,
        "updated_at": volume.updated_at.map(|time| time.text()),
        "status": volume.status.word(),
        "display_description": volume.description,
        "size": volume.size,
        "volume_type": volume_type.map(|of| json!({
            "id": of.id, "name": of.name, "description": of.description, "is_public": of.is_public,
        })),
        "image_id": image,
        "container_format": "bare",
        "disk_format": body.disk_format,
        "image_name": body.image_name,
        "visibility": body.visibility.unwrap_or(Visibility::Private),
        "protected": body.protected == Some(Flag(true)),
    } });
    Ok((StatusCode::ACCEPTED, Json(answer)).into_response())
}

/// `task`: of what gives it its data, and of its key.
fn new_image(volume: &Volume, body: &Upload, task: Uuid) -> NewImage {
    let word = |value: serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let known = passed_on(&volume.image_metadata).map(|(key, value)| (key.clone(), value.clone()));
    let key = volume.encryption_key_id.is_some().then(|| encrypted_with(&task.to_string()));
    NewImage {
        name: body.image_name.clone(),
        disk_format: word(json!(body.disk_format)),
        visibility: word(json!(body.visibility.unwrap_or(Visibility::Private))),
        is_protected: body.protected == Some(Flag(true)),
        properties: known.chain(key.into_iter().flatten()).collect(),
    }
}

fn asker(call: &Call) -> Asker {
    let (user, project) = (call.caller.user_id.clone(), call.caller.project_id.clone());
    Asker { user, project, request: call.request_id.clone() }
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = VolumeReimage)]
pub(super) struct Reimage {
    #[schema(value_type = String, format = "uuid")]
    image_id: Uuid,
    /// Allows reimaging a reserved volume if a compute service is configured. That service is notified of the result.
    reimage_reserved: Option<Flag>,
}

pub(super) async fn reimage(call: &Call, id: &str, token: &str, body: Reimage) -> Result<Response, Fault> {
    call.since(68)?;
    call.caller.must_be_member("volume:reimage")?;
    let size = call.read(|state| Ok(volume::visible(state, &call.caller, id)?.size)).await?;
    let image_id = body.image_id.to_string();
    let not_found = || Fault::not_found("Image", &image_id);
    let shown = images(call)?.glance.show(token, &image_id).await;
    let image = shown.map_err(|error| fault(error, |_| not_found()))?.ok_or_else(not_found)?;
    image.check(size)?;
    let (task, asker) = (Uuid::new_v4(), asker(call));
    let while_reserved = body.reimage_reserved == Some(Flag(true)) && call.api.service.nova().is_some();
    call.change(|draft| volume::reimage(draft, &call.caller, id, while_reserved, (&image.id, task), &asker)).await?;
    Ok(NoContent(202).into_response())
}
