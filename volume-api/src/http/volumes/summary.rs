//! What is told of volumes beside themselves: how many there are, and how one is encrypted.

use crate::core::volume_type::{self, ControlLocation};
use crate::core::{Fault, Microversion, State, Volume, volume};
use crate::http::Call;
use axum::Json;
use axum::extract::Path;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = WrappedVolumeSummary)]
pub(super) struct Wrapped {
    #[serde(rename = "volume-summary")]
    summary: Sums,
}

#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = VolumeSums)]
struct Sums {
    total_count: usize,
    /// The size in GiB.
    total_size: u64,
    /// The distinct values of each metadata key. Available since microversion 3.36.
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<BTreeMap<String, BTreeSet<String>>>,
}

/// Shows the number and total size of the project's volumes.
#[utoipa::path(get, path = "/volumes/summary", responses((status = 200, body = Wrapped)))]
pub(super) async fn summary(call: Call) -> Result<Json<Wrapped>, Fault> {
    call.since(12)?;
    call.caller.must_be_reader("volume:get_all")?;
    let summary = call.read(|state| Ok(sums(&call.listed::<Volume>(state), call.version)));
    Ok(Json(Wrapped { summary: summary.await? }))
}

fn sums(volumes: &[Arc<Volume>], version: Microversion) -> Sums {
    let mut sums = Sums { metadata: (version >= Microversion(36)).then(BTreeMap::new), ..Sums::default() };
    for volume in volumes {
        sums.total_count += 1;
        sums.total_size += volume.size;
        for (key, value) in volume.metadata.iter().filter(|_| version >= Microversion(36)) {
            let all = sums.metadata.get_or_insert_default();
            all.entry(key.clone()).or_default().insert(value.clone());
        }
    }
    sums
}

/// The key ID, and the encryption settings that the volume's type defines.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct EncryptionView {
    /// Null if the volume is not encrypted.
    encryption_key_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    control_location: Option<ControlLocation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cipher: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_size: Option<u64>,
}

impl EncryptionView {
    fn new(state: &State, volume: &Volume) -> EncryptionView {
        let volume_type = volume_type::of_volume(state, volume);
        let Some(encryption) = volume_type.and_then(|t| t.encryption.as_ref()) else {
            return EncryptionView::default();
        };
        EncryptionView {
            encryption_key_id: volume.encryption_key_id.clone(),
            control_location: Some(encryption.control_location),
            provider: Some(encryption.provider.clone()),
            cipher: encryption.cipher.clone(),
            key_size: encryption.key_size,
        }
    }
}

/// Shows a volume's encryption settings.
#[utoipa::path(get, path = "/volumes/{id}/encryption", params(("id" = String, Path)), responses((status = 200, body = EncryptionView)))]
pub(super) async fn encryption(call: Call, Path(id): Path<String>) -> Result<Json<EncryptionView>, Fault> {
    call.caller.must_be_reader("volume_extension:volume_encryption_metadata")?;
    let view = call.read(|state| Ok(EncryptionView::new(state, volume::visible(state, &call.caller, &id)?)));
    view.await.map(Json)
}

/// Shows one encryption setting, such as `cipher`.
#[utoipa::path(get, path = "/volumes/{id}/encryption/{key}", params(("id" = String, Path), ("key" = String, Path)), responses((status = 200, body = Option<String>)))]
pub(super) async fn encryption_item(call: Call, Path((id, key)): Path<(String, String)>) -> Result<Json<Value>, Fault> {
    let Json(all) = encryption(call, Path(id)).await?;
    let all = serde_json::to_value(all).expect("our own structures have a JSON form");
    all.get(&key).cloned().map(Json).ok_or_else(|| Fault::not_found("Encryption item", &key))
}
