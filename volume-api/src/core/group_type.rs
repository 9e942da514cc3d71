//! Group types: what kinds of groups there are. Of their specs, only those that ask for replication have an effect.

use super::group::Group;
use super::listing::{Listed, Value};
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

impl Listed for GroupType {
    const FILTERS: &'static [&'static str] = &[];
    const SORTS: &'static [&'static str] = &["id", "name", "description", "is_public", "created_at", "updated_at"];
    fn id(&self) -> &str {
        &self.id
    }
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
    check_name(draft.state(), &request.name, None)?;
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

/// `but`: whose name it may be already.
fn check_name(state: &State, name: &str, but: Option<&str>) -> Result<(), Fault> {
    if name.trim().is_empty() {
        return Err(Fault::bad_request("Group type name can not be empty."));
    }
    check_text(name)?;
    match state.all::<GroupType>().any(|other| other.name == name && Some(other.id.as_str()) != but) {
        true => Err(Fault::conflict(format!("Group Type {name} already exists."))),
        false => Ok(()),
    }
}

fn check_specs(specs: &Specs) -> Result<(), Fault> {
    for (key, value) in specs {
        let is_key =
            (1..=255).contains(&key.len()) && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_:.".contains(c));
        if !is_key {
            let key: String = key.chars().take(100).collect();
            return Err(Fault::bad_request(format!(
                "Invalid input: '{key}' is not a valid group spec key: use 1 to 255 letters, digits and '-_:.'."
            )));
        }
        value.as_deref().map_or(Ok(()), check_text)?;
    }
    Ok(())
}

/// `None` leaves what is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateGroupType {
    pub name: Option<String>,
    pub description: Option<String>,
    pub is_public: Option<bool>,
}

pub fn update(draft: &mut Draft<'_>, id: &str, update: &UpdateGroupType) -> Result<GroupType, Fault> {
    if *update == UpdateGroupType::default() {
        return Err(Fault::bad_request("Specify group type name, description or a combination thereof."));
    }
    let state = draft.state();
    change(draft, id, |group_type| {
        if let Some(name) = &update.name {
            check_name(state, name, Some(id))?;
            group_type.name.clone_from(name);
        }
        if let Some(description) = &update.description {
            check_text(description)?;
            group_type.description = Some(description.clone());
        }
        group_type.is_public = update.is_public.unwrap_or(group_type.is_public);
        Ok(())
    })
}

fn change(
    draft: &mut Draft<'_>,
    id: &str,
    make: impl FnOnce(&mut GroupType) -> Result<(), Fault>,
) -> Result<GroupType, Fault> {
    let mut group_type = draft.find::<GroupType>(id)?.clone();
    make(&mut group_type)?;
    group_type.updated_at = Some(draft.now());
    draft.put(&group_type);
    Ok(group_type)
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
    change(draft, id, |group_type| {
        group_type.specs.extend(specs.clone());
        Ok(())
    })?;
    Ok(())
}

pub fn unset_spec(draft: &mut Draft<'_>, id: &str, key: &str) -> Result<(), Fault> {
    change(draft, id, |group_type| group_type.specs.remove(key).map(|_| ()).ok_or_else(|| no_such_spec(id, key)))?;
    Ok(())
}

pub fn no_such_spec(id: &str, key: &str) -> Fault {
    let key: String = key.chars().take(255).collect();
    Fault::new(404, format!("Group Type {id} has no specs with key {key}."))
}
