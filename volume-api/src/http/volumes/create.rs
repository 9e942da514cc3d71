//! `POST /volumes`.

use super::image::{choose, token};
use super::view::WrappedVolume;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::scheduler::{Hints, Pool};
use crate::core::volume::{self, Beginning, CreateVolume, Source, Volume};
use crate::core::{Draft, Fault, Microversion};
use crate::http::backups::restore_new;
use crate::http::fields::{Flag, Size};
use crate::http::{Body, Call, Written};
use crate::service::ChangeError;
use axum::http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use uuid::Uuid;

/// From this on unknown keys are refused.
const STRICT: Microversion = Microversion(53);

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = VolumeCreate)]
pub(super) struct Create {
    volume: CreateBody,
    #[serde(rename = "OS-SCH-HNT:scheduler_hints")]
    scheduler_hints: Option<HintsBody>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = VolumeCreateBody)]
struct CreateBody {
    name: Option<String>,
    display_name: Option<String>,
    description: Option<String>,
    display_description: Option<String>,
    /// The size in GiB. Defaults to the size of the source, if there is one.
    size: Option<Size>,
    metadata: Option<BTreeMap<String, String>>,
    availability_zone: Option<String>,
    /// The ID or name of the type.
    volume_type: Option<String>,
    group_id: Option<String>,
    /// The older name of `group_id`.
    consistencygroup_id: Option<String>,
    /// The snapshot to create the volume from.
    #[schema(value_type = Option<String>, format = "uuid")]
    snapshot_id: Option<Uuid>,
    /// The volume to clone.
    #[schema(value_type = Option<String>, format = "uuid")]
    source_volid: Option<Uuid>,
    /// The backup to create the volume from. Available since microversion 3.47.
    #[schema(value_type = Option<String>, format = "uuid")]
    backup_id: Option<Uuid>,
    /// The ID or name of the image to create the volume from.
    #[serde(rename = "imageRef")]
    image_ref: Option<String>,
    /// An alternative to `imageRef`.
    image_id: Option<String>,
    /// Whether the cluster encrypts the volume even if its type does not ask for that.
    #[serde(rename = "ashlar:encrypt")]
    encrypt: Option<Flag>,
    /// Rejected if true. Use a multiattach volume type instead.
    multiattach: Option<Flag>,
    #[serde(rename = "OS-SCH-HNT:scheduler_hints")]
    scheduler_hints: Option<HintsBody>,
    /// Unknown properties are accepted before microversion 3.53.
    #[serde(flatten)]
    #[schema(ignore)]
    unknown: BTreeMap<String, Value>,
}

/// Scheduler hints. Each is a volume ID or a list of volume IDs.
#[derive(Debug, Default, Deserialize, ToSchema)]
struct HintsBody {
    same_host: Option<OneOrMore>,
    different_host: Option<OneOrMore>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(untagged)]
enum OneOrMore {
    One(String),
    More(Vec<String>),
}

impl OneOrMore {
    fn into_vec(self) -> Vec<String> {
        match self {
            OneOrMore::One(one) => vec![one],
            OneOrMore::More(more) => more,
        }
    }
}

/// Creates a volume. Its status is `creating` in the response; poll until it is `available`.
#[utoipa::path(post, path = "/volumes", request_body = Create, responses((status = 202, body = WrappedVolume)))]
pub(super) async fn create(
    call: Call,
    headers: HeaderMap,
    Body(mut body): Body<Create>,
) -> Result<(StatusCode, Written), Fault> {
    call.caller.must_be_member("volume:create")?;
    let image = body.volume.image_id.take().or(body.volume.image_ref.take());
    let backup = body.volume.backup_id.filter(|_| call.version >= Microversion(47));
    let mut request = request(&call, body)?;
    if let Some(image) = image {
        request = choose(&call, token(&headers), &image, request).await?;
    }
    if let Some(backup) = backup {
        return restore(&call, backup, &request).await;
    }
    let id = Uuid::new_v4();
    let pools = call.api.service.pools().await?;
    let create = |draft: &mut Draft<'_>, pools: &[Pool]| {
        let volume = volume::create(draft, &call.caller, id, &request, pools)?;
        if !volume.is_placed() {
            let to = To { project: &volume.project_id, request: &call.request_id };
            message::add(draft, id, to, (Action::PLACE_VOLUME, Detail::NO_POOL), (Subject::Volume, &volume.id));
        }
        Ok(volume)
    };
    let made = match call.change(|draft| create(draft, &pools)).await {
        // The cluster knows better than what its pools reported: none has room for it.
        Err(ChangeError::Refused(refusal)) => {
            tracing::warn!(volume = %id, %refusal, "the cluster refused to create a volume");
            call.change(|draft| create(draft, &[])).await?
        }
        made => made?,
    };
    let volume = Volume { status: volume::Status::Creating, ..made.value };
    Ok((StatusCode::ACCEPTED, super::view(&call, &volume)))
}

async fn restore(call: &Call, backup: Uuid, request: &CreateVolume) -> Result<(StatusCode, Written), Fault> {
    if request.source.is_some() || request.image.is_some() {
        return Err(Fault::bad_request("May specify only one of snapshot, imageRef, backup or source volume"));
    }
    call.caller.must_be_member("backup:restore")?;
    let volume = restore_new(call, &backup.to_string(), request).await?;
    let volume = Volume { status: volume::Status::Creating, ..volume };
    Ok((StatusCode::ACCEPTED, super::view(call, &volume)))
}

fn request(call: &Call, body: Create) -> Result<CreateVolume, Fault> {
    let mut volume = body.volume;
    if let Some(key) = volume.unknown.keys().next().filter(|_| call.version >= STRICT) {
        return Err(Fault::bad_request(format!(
            "Invalid input: Additional properties are not allowed ('{key:.100}')."
        )));
    }
    if volume.multiattach == Some(Flag(true)) {
        return Err(Fault::bad_request(
            "multiattach parameter has been removed. The default behavior is to use multiattach enabled volume types.",
        ));
    }
    let source = match (volume.snapshot_id, volume.source_volid) {
        (Some(_), Some(_)) => {
            return Err(Fault::bad_request("May specify only one of snapshot, imageRef or source volume"));
        }
        (Some(snapshot), None) => Some(Source::Snapshot(snapshot.to_string())),
        (None, Some(volume)) => Some(Source::Volume(volume.to_string())),
        (None, None) => None,
    };
    // Clients put them beside the volume, or into it.
    let hints = body.scheduler_hints.or(volume.scheduler_hints.take()).unwrap_or_default();
    let volumes = |ids: Option<OneOrMore>| ids.map_or(Vec::new(), OneOrMore::into_vec);
    let trimmed = |text: Option<String>| text.map(|text| text.trim().to_owned());
    Ok(CreateVolume {
        name: trimmed(volume.name.or(volume.display_name)),
        description: trimmed(volume.description.or(volume.display_description)),
        size: volume.size.map(|size| size.0),
        source,
        image: None,
        uses_cache: false,
        beginning: Beginning::Nothing,
        metadata: volume.metadata.unwrap_or_default(),
        availability_zone: volume.availability_zone,
        volume_type: volume.volume_type,
        encrypt: volume.encrypt == Some(Flag(true)),
        group_id: volume.group_id.filter(|_| call.version >= Microversion(13)).or(volume.consistencygroup_id),
        hints: Hints { same_host: volumes(hints.same_host), different_host: volumes(hints.different_host) },
        request_id: call.request_id.clone(),
    })
}
