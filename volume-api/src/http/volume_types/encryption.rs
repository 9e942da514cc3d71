//! `/types/{type_id}/encryption`.

use crate::core::volume_type::{self, ControlLocation, Encryption, UpdateEncryption, VolumeType};
use crate::core::{Fault, time};
use crate::http::{Body, Call, NoContent};
use axum::Json;
use axum::extract::Path;
use serde::de::{Deserializer, Error};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use utoipa::ToSchema;
use uuid::Uuid;

/// As Cinder tells it: an empty object where there is none.
async fn specs(call: &Call, type_id: &str) -> Result<Map<String, Value>, Fault> {
    call.caller.must_see_all("volume_extension:volume_type_encryption:get")?;
    let encryption = call.read(|state| Ok(state.find::<VolumeType>(type_id)?.encryption.clone())).await?;
    let specs = encryption.map(|encryption| {
        json!({
            "volume_type_id": type_id,
            "encryption_id": encryption.id,
            "provider": encryption.provider,
            "control_location": encryption.control_location,
            "cipher": encryption.cipher,
            "key_size": encryption.key_size,
            "created_at": encryption.created_at.text(),
            "updated_at": encryption.updated_at.map(time::Time::text),
            "deleted_at": null,
            "deleted": false,
        })
    });
    match specs {
        Some(Value::Object(specs)) => Ok(specs),
        _ => Ok(Map::new()),
    }
}

/// Shows the encryption settings of a volume type.
#[utoipa::path(get, path = "/types/{type_id}/encryption", params(("type_id" = String, Path)), responses((status = 200, body = std::collections::HashMap<String, Value>)))]
pub(super) async fn show(call: Call, Path(type_id): Path<String>) -> Result<Json<Map<String, Value>>, Fault> {
    specs(&call, &type_id).await.map(Json)
}

/// Shows one encryption setting, such as `cipher`.
#[utoipa::path(get, path = "/types/{type_id}/encryption/{id}", params(("type_id" = String, Path), ("id" = String, Path)), responses((status = 200, body = std::collections::HashMap<String, Value>)))]
pub(super) async fn show_item(
    call: Call,
    Path((type_id, id)): Path<(String, String)>,
) -> Result<Json<Map<String, Value>>, Fault> {
    let found = specs(&call, &type_id).await?.remove_entry(&id);
    let found = found.ok_or_else(|| volume_type::no_encryption(&type_id))?;
    Ok(Json([found].into_iter().collect()))
}

/// Unknown keys are accepted, as by Cinder.
#[derive(Debug, Deserialize, ToSchema)]
pub(super) struct EncryptionBody {
    provider: Option<String>,
    #[schema(value_type = Option<String>)]
    control_location: Option<ControlLocation>,
    #[serde(default, deserialize_with = "crate::http::body::present")]
    cipher: Option<Option<String>>,
    /// The key size in bits, as a number or a string.
    #[serde(default, deserialize_with = "key_size")]
    #[schema(value_type = Option<u64>)]
    key_size: Option<Option<u64>>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WrappedBody {
    encryption: EncryptionBody,
}

fn key_size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<u64>>, D::Error> {
    let size = match Value::deserialize(deserializer)? {
        Value::Null => return Ok(Some(None)),
        Value::Number(size) => size.as_u64(),
        Value::String(size) => size.parse().ok(),
        _ => None,
    };
    size.map(|size| Some(Some(size))).ok_or_else(|| D::Error::custom("key_size must be a number of bits"))
}

impl EncryptionBody {
    fn update(&self) -> UpdateEncryption {
        UpdateEncryption {
            provider: self.provider.clone(),
            control_location: self.control_location,
            cipher: self.cipher.clone(),
            key_size: self.key_size,
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct WrappedEncryption {
    encryption: EncryptionView,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = VolumeTypeEncryptionView)]
struct EncryptionView {
    /// Returned only when the settings are created.
    #[serde(skip_serializing_if = "Option::is_none")]
    volume_type_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_id: Option<String>,
    provider: String,
    #[schema(value_type = String)]
    control_location: ControlLocation,
    cipher: Option<String>,
    key_size: Option<u64>,
}

/// `made`: for this type.
fn view(made: Option<String>, encryption: Encryption) -> Json<WrappedEncryption> {
    Json(WrappedEncryption {
        encryption: EncryptionView {
            encryption_id: made.is_some().then_some(encryption.id),
            volume_type_id: made,
            provider: encryption.provider,
            control_location: encryption.control_location,
            cipher: encryption.cipher,
            key_size: encryption.key_size,
        },
    })
}

/// Creates the encryption settings of a volume type that is not in use.
#[utoipa::path(post, path = "/types/{type_id}/encryption", params(("type_id" = String, Path)), request_body = WrappedBody, responses((status = 200, body = WrappedEncryption)))]
pub(super) async fn create(
    call: Call,
    Path(type_id): Path<String>,
    Body(body): Body<WrappedBody>,
) -> Result<Json<WrappedEncryption>, Fault> {
    call.caller.must_be_admin("volume_extension:volume_type_encryption:create")?;
    let missing = |what: &str| Fault::bad_request(format!("Invalid input: '{what}' is a required property."));
    let body = body.encryption;
    let provider = body.provider.clone().ok_or_else(|| missing("provider"))?;
    let location = body.control_location.ok_or_else(|| missing("control_location"))?;
    let (id, others) = (Uuid::new_v4(), body.update());
    let made = call.change(|draft| volume_type::create_encryption(draft, &type_id, id, &provider, location, &others));
    Ok(view(Some(type_id.clone()), made.await?.value))
}

/// Updates the encryption settings of a volume type that is not in use.
#[utoipa::path(put, path = "/types/{type_id}/encryption/{id}", params(("type_id" = String, Path), ("id" = String, Path)), request_body = WrappedBody, responses((status = 200, body = WrappedEncryption)))]
pub(super) async fn update(
    call: Call,
    Path((type_id, _id)): Path<(String, String)>,
    Body(body): Body<WrappedBody>,
) -> Result<Json<WrappedEncryption>, Fault> {
    call.caller.must_be_admin("volume_extension:volume_type_encryption:update")?;
    let update = body.encryption.update();
    let changed = call.change(|draft| volume_type::update_encryption(draft, &type_id, &update));
    Ok(view(None, changed.await?.value))
}

/// Deletes the encryption settings of a volume type.
#[utoipa::path(delete, path = "/types/{type_id}/encryption/{id}", params(("type_id" = String, Path), ("id" = String, Path)), responses((status = 202)))]
pub(super) async fn delete(call: Call, Path((type_id, _id)): Path<(String, String)>) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("volume_extension:volume_type_encryption:delete")?;
    call.change(|draft| volume_type::delete_encryption(draft, &type_id)).await?;
    Ok(NoContent(202))
}
