//! The name, the description, and the keys and values that users give to volumes, snapshots and backups.

use super::backup::Backup;
use super::volume::{Status, check_metadata, check_text};
use super::{Caller, Document, Draft, Fault, Snapshot, Time, Volume};
use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};
use std::collections::BTreeMap;

pub type Metadata = BTreeMap<String, String>;

#[derive(Debug)]
pub struct Fields<'a> {
    name: &'a mut Option<String>,
    description: &'a mut Option<String>,
    metadata: &'a mut Metadata,
    updated_at: &'a mut Option<Time>,
}

pub trait HasMetadata: Document + Clone {
    fn fields(&mut self) -> Fields<'_>;

    /// Refuses an [`Edit`] while the metadata must stay as it is.
    fn check_editable(&self) -> Result<(), Fault> {
        Ok(())
    }
}

impl HasMetadata for Volume {
    fn fields(&mut self) -> Fields<'_> {
        let Volume { name, description, metadata, updated_at, .. } = self;
        Fields { name, description, metadata, updated_at }
    }

    fn check_editable(&self) -> Result<(), Fault> {
        if !matches!(self.status, Status::Maintenance | Status::Uploading) {
            return Ok(());
        }
        let status = self.status.word();
        Err(Fault::bad_request(format!("Invalid volume: Its metadata can't be changed while it is {status}.")))
    }
}

impl HasMetadata for Snapshot {
    fn fields(&mut self) -> Fields<'_> {
        let Snapshot { name, description, metadata, updated_at, .. } = self;
        Fields { name, description, metadata, updated_at }
    }
}

impl HasMetadata for Backup {
    fn fields(&mut self) -> Fields<'_> {
        let Backup { name, description, metadata, updated_at, .. } = self;
        Fields { name, description, metadata, updated_at }
    }
}

/// What a client changes by PUT. `None` leaves a field as it is, and `Some(None)` clears it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateFields {
    pub name: Option<Option<String>>,
    pub description: Option<Option<String>>,
    /// Replaces all keys.
    pub metadata: Option<Metadata>,
}

pub fn update<T: HasMetadata>(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    update: &UpdateFields,
) -> Result<T, Fault> {
    let mut document = (**draft.state().visible::<T>(caller, id)?).clone();
    let Fields { name, description, metadata, updated_at } = document.fields();
    for (field, new) in [(name, &update.name), (description, &update.description)] {
        if let Some(new) = new {
            new.as_deref().map_or(Ok(()), check_text)?;
            field.clone_from(new);
        }
    }
    if let Some(new) = &update.metadata {
        check_metadata(new)?;
        metadata.clone_from(new);
    }
    *updated_at = Some(draft.now());
    draft.put(&document);
    Ok(document)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    Merge(Metadata),
    Replace(Metadata),
    Remove(String),
}

/// What it has then. `expected`: tags as [`tag`] gives them; one has to be that of what it has now.
pub fn edit<T: HasMetadata>(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    edit: &Edit,
    expected: Option<&[String]>,
) -> Result<Metadata, Fault> {
    let mut document = (**draft.state().visible::<T>(caller, id)?).clone();
    let Fields { metadata, updated_at, .. } = document.fields();
    if expected.is_some_and(|tags| !tags.contains(&tag(metadata))) {
        return Err(Fault::new(412, "The metadata does not match the request's If-Match header."));
    }
    match edit {
        Edit::Merge(new) | Edit::Replace(new) => {
            check_metadata(new)?;
            if matches!(edit, Edit::Replace(_)) {
                metadata.clear();
            }
            metadata.extend(new.clone());
        }
        Edit::Remove(key) => {
            metadata.remove(key).ok_or_else(|| no_such_key(T::NAME, id, key))?;
        }
    }
    *updated_at = Some(draft.now());
    let metadata = metadata.clone();
    document.check_editable()?;
    draft.put(&document);
    Ok(metadata)
}

/// Whether a key has 1 to 255 ASCII letters, digits and characters of `others`.
pub(super) fn is_key(key: &str, others: &str) -> bool {
    (1..=255).contains(&key.len()) && key.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

pub fn no_such_key(what: &str, id: &str, key: &str) -> Fault {
    Fault::new(404, format!("{what} {id} has no metadata with key {key:.255}."))
}

/// Another one for other metadata.
pub fn tag(metadata: &Metadata) -> String {
    let mut hash = Context::new(&SHA256);
    for text in metadata.iter().flat_map(|(key, value)| [key, value]) {
        hash.update(&(text.len() as u64).to_le_bytes());
        hash.update(text.as_bytes());
    }
    HEXLOWER.encode(hash.finish().as_ref())
}
