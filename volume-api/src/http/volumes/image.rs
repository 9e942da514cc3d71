//! Images, as requests for volumes name them.

use crate::core::image::Image;
use crate::core::volume::{CreateVolume, Source, check_text};
use crate::core::{Fault, Microversion};
use crate::glance::{GlanceError, Images};
use crate::http::Call;
use axum::http::HeaderMap;
use uuid::Uuid;

/// Of who asks: with it he asks for images, too. It has been checked.
pub(super) fn token(headers: &HeaderMap) -> &str {
    headers.get("x-auth-token").and_then(|token| token.to_str().ok()).unwrap_or_default()
}

/// As Cinder says it, whatever the reason is; also where there is no image service.
fn no_image() -> Fault {
    Fault::bad_request("Invalid image identifier or unable to access requested image.")
}

pub(super) fn images(call: &Call) -> Result<&Images, Fault> {
    call.api.service.images().ok_or_else(no_image)
}

/// `refused`: what it is to who asks that he gets no answer to use.
pub(super) fn fault(error: GlanceError, refused: impl FnOnce(&GlanceError) -> Fault) -> Fault {
    match error {
        GlanceError::Refused { status, .. } if status.is_client_error() => refused(&error),
        error => {
            tracing::warn!(%error, "a request to the image service failed");
            Fault::unavailable("The image service can't be reached now. Try again.")
        }
    }
}

/// By id, of which the end of a URL will do, or by name.
async fn find(call: &Call, token: &str, image_ref: &str) -> Result<Image, Fault> {
    let glance = &images(call)?.glance;
    let id = image_ref.rsplit('/').next().and_then(|id| Uuid::try_parse(id).ok());
    if let Some(id) = id {
        let shown = glance.show(token, &id.to_string()).await;
        return shown.map_err(|error| fault(error, |_| no_image()))?.ok_or_else(no_image);
    }
    let named = glance.named(token, image_ref).await.map_err(|error| fault(error, |_| no_image()))?;
    let mut named = named.into_iter();
    match (named.next(), named.next()) {
        (Some(image), None) => Ok(image),
        (None, _) => Err(no_image()),
        _ => Err(Fault::conflict(format!(
            "Multiple matches found for '{image_ref:.255}', use an ID to be more specific."
        ))),
    }
}

/// A volume that is to hold an image. One that the compute service has made of a server names a snapshot instead of having data.
pub(super) async fn choose(
    call: &Call,
    token: &str,
    image_ref: &str,
    request: CreateVolume,
) -> Result<CreateVolume, Fault> {
    if request.source.is_some() {
        return Err(Fault::bad_request("May specify only one of snapshot, imageRef or source volume"));
    }
    check_text(image_ref)?;
    let image = find(call, token, image_ref).await?;
    match image.snapshot_id().filter(|_| call.version >= Microversion(46)) {
        Some(snapshot) => Ok(CreateVolume { source: Some(Source::Snapshot(snapshot)), ..request }),
        None => Ok(CreateVolume { uses_cache: call.api.service.caches(&image), image: Some(image), ..request }),
    }
}
