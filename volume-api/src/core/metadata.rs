//! Keys and values that users give to volumes and snapshots.

use super::volume::{Status, check_metadata};
use super::{Caller, Document, Draft, Fault, Snapshot, State, Time, Volume, snapshot, volume};
use ring::digest::{Context, SHA256};
use std::collections::BTreeMap;
use std::sync::Arc;

pub type Metadata = BTreeMap<String, String>;

pub trait HasMetadata: Document + Clone {
    fn find<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<&'a Arc<Self>, Fault>;
    fn metadata(&self) -> &Metadata;
    /// Refuses while it must stay as it is.
    fn change(&mut self, metadata: Metadata, now: Time) -> Result<(), Fault>;
}

impl HasMetadata for Volume {
    fn find<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<&'a Arc<Volume>, Fault> {
        volume::visible(state, caller, id)
    }
    fn metadata(&self) -> &Metadata {
        &self.metadata
    }
    fn change(&mut self, metadata: Metadata, now: Time) -> Result<(), Fault> {
        if matches!(self.status, Status::Maintenance | Status::Uploading) {
            let status = self.status.word();
            return Err(Fault::bad_request(format!(
                "Invalid volume: Its metadata can't be changed while it is {status}."
            )));
        }
        self.metadata = metadata;
        self.updated_at = Some(now);
        Ok(())
    }
}

impl HasMetadata for Snapshot {
    fn find<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<&'a Arc<Snapshot>, Fault> {
        snapshot::visible(state, caller, id)
    }
    fn metadata(&self) -> &Metadata {
        &self.metadata
    }
    fn change(&mut self, metadata: Metadata, now: Time) -> Result<(), Fault> {
        self.metadata = metadata;
        self.updated_at = Some(now);
        Ok(())
    }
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
    let mut document = (**T::find(draft.state(), caller, id)?).clone();
    let mut metadata = document.metadata().clone();
    if expected.is_some_and(|tags| !tags.contains(&tag(&metadata))) {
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
    document.change(metadata.clone(), draft.now())?;
    draft.put(&document);
    Ok(metadata)
}

pub fn no_such_key(what: &str, id: &str, key: &str) -> Fault {
    let key: String = key.chars().take(255).collect();
    Fault::new(404, format!("{what} {id} has no metadata with key {key}."))
}

/// Another one for other metadata.
pub fn tag(metadata: &Metadata) -> String {
    let mut hash = Context::new(&SHA256);
    for text in metadata.iter().flat_map(|(key, value)| [key, value]) {
        hash.update(&(text.len() as u64).to_le_bytes());
        hash.update(text.as_bytes());
    }
    hex(hash.finish().as_ref())
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
