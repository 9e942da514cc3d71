//! What volume types and group types share: a unique name, a description, and whether they are public.

use super::volume::check_text;
use super::{Document, Draft, Fault, State, Time};

#[derive(Debug)]
pub struct Fields<'a> {
    pub name: &'a mut String,
    pub description: &'a mut Option<String>,
    pub is_public: &'a mut bool,
    pub updated_at: &'a mut Option<Time>,
}

pub trait NamedType: Document + Clone {
    /// As Cinder spells [`Document::NAME`] when it refuses a name that is taken.
    const TITLE: &'static str;
    /// The refusal of an update without any field.
    const EMPTY_UPDATE: &'static str;

    fn name(&self) -> &str;
    fn fields(&mut self) -> Fields<'_>;
}

/// `but`: the id of the type that may have the name already.
pub(super) fn check_name<T: NamedType>(state: &State, name: &str, but: Option<&str>) -> Result<(), Fault> {
    if name.trim().is_empty() {
        return Err(Fault::bad_request(format!("{} name can not be empty.", T::NAME)));
    }
    check_text(name)?;
    match state.all::<T>().any(|other| other.name() == name && Some(other.id()) != but) {
        true => Err(Fault::conflict(format!("{} {name} already exists.", T::TITLE))),
        false => Ok(()),
    }
}

/// `None` leaves a field as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateType {
    pub name: Option<String>,
    pub description: Option<String>,
    pub is_public: Option<bool>,
}

pub fn update<T: NamedType>(draft: &mut Draft<'_>, id: &str, update: &UpdateType) -> Result<T, Fault> {
    if *update == UpdateType::default() {
        return Err(Fault::bad_request(T::EMPTY_UPDATE));
    }
    change::<T>(draft, id, |state, found| {
        let fields = found.fields();
        if let Some(name) = &update.name {
            check_name::<T>(state, name, Some(id))?;
            fields.name.clone_from(name);
        }
        if let Some(description) = &update.description {
            check_text(description)?;
            *fields.description = Some(description.clone());
        }
        *fields.is_public = update.is_public.unwrap_or(*fields.is_public);
        Ok(())
    })
}

pub(super) fn change<T: NamedType>(
    draft: &mut Draft<'_>,
    id: &str,
    make: impl FnOnce(&State, &mut T) -> Result<(), Fault>,
) -> Result<T, Fault> {
    let mut found = draft.find::<T>(id)?.clone();
    make(draft.state(), &mut found)?;
    *found.fields().updated_at = Some(draft.now());
    draft.put(&found);
    Ok(found)
}
