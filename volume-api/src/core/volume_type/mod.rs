//! Volume types: what an administrator calls a kind of volume, and what such volumes are to be (extra specs), for whom, with which QoS.
//! One always exists: [`DEFAULT_ID`], for volumes that are made without a type.

mod access;
mod default;
mod encryption;
mod specs;

pub use access::{add_access, remove_access};
pub use default::{DefaultType, default_of, set_default, unset_default};
pub use encryption::{
    ControlLocation, Encryption, Scheme, UpdateEncryption, create_encryption, delete_encryption, no_encryption,
    update_encryption,
};
pub use specs::{
    Specs, check_sector_size, check_volume_size, encrypts, is_4kn, no_such_spec, provision, provision_at_first,
    set_specs, unset_spec, zones,
};

use specs::check_specs;

use super::group::Group;
use super::listing::{Listed, Value};
use super::named_type::{Fields, NamedType, change, check_name};
use super::report::Binned;
use super::volume::check_text;
use super::{Caller, Document, Draft, Fault, State, Time, Volume, quota, scheduler};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// Of the type `__DEFAULT__`. Every cluster has it from the beginning, so its id is written down here.
pub const DEFAULT_ID: &str = "6b1e2a54-93a7-4c0e-8f5d-2d7c90a1b3e4";
const DEFAULT_NAME: &str = "__DEFAULT__";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeType {
    pub id: String,
    /// Unique.
    pub name: String,
    pub description: Option<String>,
    /// Otherwise only `projects` have it.
    pub is_public: bool,
    #[serde(default)]
    pub projects: BTreeSet<String>,
    #[serde(default)]
    pub extra_specs: Specs,
    #[serde(default)]
    pub qos_specs_id: Option<String>,
    #[serde(default)]
    pub encryption: Option<Encryption>,
    pub created_at: Time,
    #[serde(default)]
    pub updated_at: Option<Time>,
}

impl Document for VolumeType {
    const KIND: &'static str = "volume-type";
    const NAME: &'static str = "Volume type";
    fn id(&self) -> &str {
        &self.id
    }
    fn built_in() -> Vec<VolumeType> {
        vec![VolumeType {
            id: DEFAULT_ID.to_owned(),
            name: DEFAULT_NAME.to_owned(),
            description: Some("Default Volume Type".to_owned()),
            is_public: true,
            projects: BTreeSet::new(),
            extra_specs: Specs::new(),
            qos_specs_id: None,
            encryption: None,
            created_at: Time::default(),
            updated_at: None,
        }]
    }
}

impl NamedType for VolumeType {
    const TITLE: &'static str = "Volume Type";
    const EMPTY_UPDATE: &'static str = "Specify volume type name, description, is_public or a combination thereof.";
    fn name(&self) -> &str {
        &self.name
    }
    fn fields(&mut self) -> Fields<'_> {
        let VolumeType { name, description, is_public, updated_at, .. } = self;
        Fields { name, description, is_public, updated_at }
    }
}

impl Listed for VolumeType {
    const FILTERS: &'static [&'static str] = &["id", "name", "description", "qos_specs_id"];
    const SORTS: &'static [&'static str] = &["id", "name", "description", "is_public", "created_at", "updated_at"];
    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" => Value::Text(&self.name),
            "description" => self.description.as_deref().into(),
            "qos_specs_id" => self.qos_specs_id.as_deref().into(),
            "is_public" => Value::Flag(self.is_public),
            "created_at" => Value::Time(self.created_at),
            "updated_at" => self.updated_at.map_or(Value::None, Value::Time),
            _ => Value::None,
        }
    }
}

impl VolumeType {
    pub fn is_for(&self, caller: &Caller) -> bool {
        caller.sees_all() || self.is_public || self.projects.contains(&caller.project_id)
    }

    /// Its extra spec of this name, where that has a value.
    pub fn spec(&self, key: &str) -> Option<&str> {
        self.extra_specs.get(key)?.as_deref()
    }

    pub fn is_multiattach(&self) -> bool {
        self.spec(specs::MULTIATTACH) == Some(specs::IS_TRUE)
    }

    pub fn is_replicated(&self) -> bool {
        scheduler::requires(&self.extra_specs, "replication_enabled")
    }

    /// Whether hosts may keep a local cache of its volumes.
    pub fn is_cacheable(&self) -> bool {
        self.spec(specs::CACHEABLE) == Some(specs::IS_TRUE)
    }

    fn is_in_use(&self, state: &State) -> bool {
        let has_it = |volume: &Volume| volume.volume_type_id.as_ref() == Some(&self.id);
        // A restored volume needs its type, or a copy of it, to say how it is encrypted.
        let needs_it = |volume: &Volume| {
            volume.encryption_key_id.is_some() && state.get::<Binned<VolumeType>>(&volume.id).is_none()
        };
        state.all::<Volume>().any(|volume| has_it(volume))
            || state.all::<Binned<Volume>>().any(|binned| has_it(&binned.0) && needs_it(&binned.0))
    }
}

/// By id. A type that somebody may not use does not exist for him.
pub fn visible<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<&'a Arc<VolumeType>, Fault> {
    let found = state.find::<VolumeType>(id)?;
    if found.is_for(caller) { Ok(found) } else { Err(Fault::not_found(VolumeType::NAME, id)) }
}

/// By id or name, as requests for volumes say it.
pub fn of_name_or_id<'a>(state: &'a State, caller: &Caller, asked: &str) -> Result<&'a Arc<VolumeType>, Fault> {
    let by_name = || state.all::<VolumeType>().find(|t| t.name == asked);
    let found = state.get::<VolumeType>(asked).or_else(by_name).filter(|found| found.is_for(caller));
    found.ok_or_else(|| match Uuid::try_parse(asked) {
        Ok(_) => Fault::not_found(VolumeType::NAME, asked),
        Err(_) => Fault::not_found("Volume type with name", asked),
    })
}

/// Of a volume, if it has one.
pub fn of_volume<'a>(state: &'a State, volume: &Volume) -> Option<&'a Arc<VolumeType>> {
    state.get::<VolumeType>(volume.volume_type_id.as_deref()?)
}

/// The type of a volume that is being made: the one that was asked for, else that of what it is made from, else the project's default.
pub fn of_new_volume<'a>(
    state: &'a State,
    caller: &Caller,
    asked: Option<&str>,
    source: Option<&str>,
) -> Result<&'a Arc<VolumeType>, Fault> {
    match (asked.filter(|asked| !asked.is_empty()), source) {
        (Some(asked), _) => of_name_or_id(state, caller, asked),
        // Whoever has the source may have another like it, even if the type is no longer his.
        (None, Some(source)) => state.find::<VolumeType>(source),
        (None, None) => default_of(state, &caller.project_id),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateType {
    pub name: String,
    pub description: Option<String>,
    pub is_public: bool,
    pub extra_specs: Specs,
}

pub fn create(draft: &mut Draft<'_>, id: Uuid, request: &CreateType) -> Result<VolumeType, Fault> {
    check_name::<VolumeType>(draft.state(), &request.name, None)?;
    request.description.as_deref().map_or(Ok(()), check_text)?;
    check_specs(&request.extra_specs, true)?;
    let volume_type = VolumeType {
        id: id.to_string(),
        name: request.name.clone(),
        description: request.description.clone(),
        is_public: request.is_public,
        projects: BTreeSet::new(),
        extra_specs: request.extra_specs.clone(),
        qos_specs_id: None,
        encryption: None,
        created_at: draft.now(),
        updated_at: None,
    };
    draft.put(&volume_type);
    Ok(volume_type)
}

pub fn delete(draft: &mut Draft<'_>, id: &str) -> Result<(), Fault> {
    let state = draft.state();
    let volume_type = draft.find::<VolumeType>(id)?;
    if id == DEFAULT_ID || state.all::<DefaultType>().any(|default| default.volume_type_id == id) {
        return Err(Fault::bad_request(format!(
            "The volume type {id} is a default volume type and cannot be deleted."
        )));
    }
    let has_group = state.all::<Group>().any(|group| group.volume_type_ids.iter().any(|of| of == id));
    if has_group || volume_type.is_in_use(state) {
        return Err(Fault::bad_request("Target volume type is still in use."));
    }
    quota::forget_type(draft, volume_type);
    draft.delete::<VolumeType>(id);
    Ok(())
}
