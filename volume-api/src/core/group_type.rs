//! Group types: what kinds of groups there are. Of their specs, only those that ask for replication have an effect.

use super::group::Group;
use super::listing::{Listed, Value};
use super::metadata::is_key;
use super::named_type::{Fields, NamedType, change, check_name};
use super::volume::check_text;
use super::volume_type::Specs;
use super::{Caller, Document, Draft, Fault, State, Time, scheduler};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupType {
    pub id: String,
    /// Unique.
    pub name: String,
    pub description: Option<String>,
    /// Otherwise only administrators have it.
    pub is_public: bool,
    #[serde(default)]
    pub specs: Specs,
    pub created_at: Time,
    #[serde(default)]
    pub updated_at: Option<Time>,
}

impl Document for GroupType {
    const KIND: &'static str = "group-type";
    const NAME: &'static str = "Group type";
    fn id(&self) -> &str {
        &self.id
    }
}

impl NamedType for GroupType {
    const TITLE: &'static str = "Group Type";
    const EMPTY_UPDATE: &'static str = "Specify group type name, description or a combination thereof.";
    fn name(&self) -> &str {
        &self.name
    }
    fn fields(&mut self) -> Fields<'_> {
        let GroupType { name, description, is_public, updated_at, .. } = self;
        Fields { name, description, is_public, updated_at }
    }
}

impl Listed for GroupType {
    const FILTERS: &'static [&'static str] = &[];
    const SORTS: &'static [&'static str] = &["id", "name", "description", "is_public", "created_at", "updated_at"];
    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" => Value::Text(&self.name),
            "description" => self.description.as_deref().into(),
            "is_public" => Value::Flag(self.is_public),
            "created_at" => Value::Time(self.created_at),
            "updated_at" => self.updated_at.map_or(Value::None, Value::Time),
            _ => Value::None,
        }
    }
}

impl GroupType {
    /// Its groups are to be replicated to another backend.
    pub fn is_replicated(&self) -> bool {
        let keys = ["group_replication_enabled", "consistent_group_replication_enabled"];
        keys.iter().any(|key| scheduler::requires(&self.specs, key))
    }
}

pub fn visible<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<&'a Arc<GroupType>, Fault> {
    let found = state.get::<GroupType>(id).filter(|found| found.is_public || caller.sees_all());
    found.ok_or_else(|| Fault::not_found(GroupType::NAME, id))
}

/// By id or name, as requests for groups say it.
pub fn of_name_or_id<'a>(state: &'a State, caller: &Caller, asked: &str) -> Result<&'a Arc<GroupType>, Fault> {
    let by_name = state.all::<GroupType>().find(|found| found.name == asked);
    visible(state, caller, by_name.map_or(asked, |found| &found.id))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateGroupType {
    pub name: String,
    pub description: Option<String>,
    pub is_public: bool,
    pub specs: Specs,
}

pub fn create(draft: &mut Draft<'_>, id: Uuid, request: &CreateGroupType) -> Result<GroupType, Fault> {
    check_name::<GroupType>(draft.state(), &request.name, None)?;
    request.description.as_deref().map_or(Ok(()), check_text)?;
    check_specs(&request.specs)?;
    let group_type = GroupType {
        id: id.to_string(),
        name: request.name.clone(),
        description: request.description.clone(),
        is_public: request.is_public,
        specs: request.specs.clone(),
        created_at: draft.now(),
        updated_at: None,
    };
    draft.put(&group_type);
    Ok(group_type)
}

fn check_specs(specs: &Specs) -> Result<(), Fault> {
    for (key, value) in specs {
        if !is_key(key, "-_:.") {
            return Err(Fault::bad_request(format!(
                "Invalid input: '{key:.100}' is not a valid group spec key: use 1 to 255 letters, digits and '-_:.'."
            )));
        }
        value.as_deref().map_or(Ok(()), check_text)?;
    }
    Ok(())
}

pub fn delete(draft: &mut Draft<'_>, id: &str) -> Result<(), Fault> {
    draft.find::<GroupType>(id)?;
    if draft.state().all::<Group>().any(|group| group.group_type_id == id) {
        return Err(Fault::bad_request("Target group type is still in use."));
    }
    draft.delete::<GroupType>(id);
    Ok(())
}

/// Adds to its specs, or replaces the values of those that are there.
pub fn set_specs(draft: &mut Draft<'_>, id: &str, specs: &Specs) -> Result<(), Fault> {
    check_specs(specs)?;
    change::<GroupType>(draft, id, |_, group_type| {
        group_type.specs.extend(specs.clone());
        Ok(())
    })?;
    Ok(())
}

pub fn unset_spec(draft: &mut Draft<'_>, id: &str, key: &str) -> Result<(), Fault> {
    change::<GroupType>(draft, id, |_, group_type| {
        group_type.specs.remove(key).map(|_| ()).ok_or_else(|| no_such_spec(id, key))
    })?;
    Ok(())
}

pub fn no_such_spec(id: &str, key: &str) -> Fault {
    Fault::new(404, format!("Group Type {id} has no specs with key {key:.255}."))
}
