//! Types as clients see them. Cinder's answers to the making and the changing of a type have fewer fields than the others, and strict
//! clients know that.

use crate::core::volume_type::{Specs, VolumeType};
use crate::http::Call;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TypeViews {
    pub volume_types: Vec<TypeView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub volume_type_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct WrappedType {
    pub volume_type: TypeView,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TypeView {
    id: String,
    name: String,
    is_public: bool,
    description: Option<String>,
    extra_specs: Specs,
    /// Shown only to administrators.
    #[serde(skip_serializing_if = "Option::is_none")]
    qos_specs_id: Option<Option<String>>,
    /// The same value as `is_public`. Omitted for read-only users.
    #[serde(rename = "os-volume-type-access:is_public", skip_serializing_if = "Option::is_none")]
    access_is_public: Option<bool>,
}

impl TypeView {
    /// What a change is answered with.
    pub fn changed(volume_type: &VolumeType) -> TypeView {
        TypeView {
            id: volume_type.id.clone(),
            name: volume_type.name.clone(),
            is_public: volume_type.is_public,
            description: volume_type.description.clone(),
            extra_specs: volume_type.extra_specs.clone(),
            qos_specs_id: None,
            access_is_public: None,
        }
    }

    pub fn made(volume_type: &VolumeType) -> TypeView {
        TypeView { access_is_public: Some(volume_type.is_public), ..TypeView::changed(volume_type) }
    }

    pub fn whole(volume_type: &VolumeType, call: &Call) -> TypeView {
        let is_admin = call.caller.sees_all();
        let is_member = call.caller.must_be_member("volume_extension:volume_type_access").is_ok();
        TypeView {
            extra_specs: volume_type.specs_for(is_admin),
            qos_specs_id: is_admin.then(|| volume_type.qos_specs_id.clone()),
            access_is_public: is_member.then_some(volume_type.is_public),
            ..TypeView::changed(volume_type)
        }
    }
}
