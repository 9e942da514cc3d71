//! Names that operators' tools could not show otherwise: those of deleted objects, and those of Keystone's projects.

use super::backup::Backup;
use super::identity::{Project, User};
use super::report::Binned;
use super::{Caller, Document, Draft, Snapshot, Time, Volume};
use ashlar_types::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const FORMER_NAMES_MAX: usize = 10_000;

/// Returns the name that a person gave. The CSI plugin and the Cinder driver have UUIDs in `name`, and use metadata.
pub fn given<'a>(name: Option<&'a str>, metadata: &'a BTreeMap<String, String>) -> Option<&'a str> {
    metadata.get("ashlar.given_name").map(String::as_str).or(name)
}

/// The last name of something that was deleted. The audit trail has only its id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerName {
    /// The kind and the id, such as `volume-UUID`.
    pub id: String,
    pub name: Option<String>,
    pub project_id: Option<String>,
    pub cluster_name: Option<Name>,
    deleted_at: Time,
}

impl Document for FormerName {
    const KIND: &'static str = "former-name";
    const NAME: &'static str = "former name";
    fn id(&self) -> &str {
        &self.id
    }
}

/// The name of a project in Keystone, from the last token that created a volume in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectName {
    pub id: String,
    pub name: String,
}

impl Document for ProjectName {
    const KIND: &'static str = "project-name";
    const NAME: &'static str = "project name";
    fn id(&self) -> &str {
        &self.id
    }
}

pub(super) fn remember_project(draft: &mut Draft<'_>, caller: &Caller) {
    let known = draft.state().get::<ProjectName>(&caller.project_id).map(|project| &project.name);
    if let Some(name) = caller.project_name.as_ref().filter(|name| known != Some(*name)) {
        draft.put(&ProjectName { id: caller.project_id.clone(), name: name.clone() });
    }
}

/// Keeps the names of what the draft deletes, as far as the transaction has room, and drops the oldest beyond the limit.
pub fn remember_deleted(draft: &mut Draft<'_>) {
    let deleted_at = draft.now();
    let former = |kind: &str, id: &str, name: Option<&str>, project: Option<&str>| FormerName {
        id: format!("{kind}-{id}"),
        name: name.map(str::to_owned),
        project_id: project.map(str::to_owned),
        cluster_name: None,
        deleted_at,
    };
    let volume = |it: &Volume| FormerName {
        cluster_name: Some(it.cluster_name.clone()),
        ..former("volume", &it.id, given(it.name.as_deref(), &it.metadata), it.project())
    };
    let snapshot = |it: &Snapshot| former("snapshot", &it.id, given(it.name.as_deref(), &it.metadata), it.project());
    let new = [
        deleted::<Volume>(draft, volume),
        deleted::<Binned<Volume>>(draft, |it| volume(&it.0)),
        deleted::<Snapshot>(draft, snapshot),
        deleted::<Backup>(draft, |it| former("backup", &it.id, it.name.as_deref(), it.project())),
        deleted::<Project>(draft, |it| former("project", &it.id, Some(&it.name), None)),
        deleted::<User>(draft, |it| former("user", &it.id, Some(&it.name), None)),
    ];
    keep(draft, &new.concat(), FORMER_NAMES_MAX);
}

fn deleted<T: Document>(draft: &Draft<'_>, name: impl Fn(&T) -> FormerName) -> Vec<FormerName> {
    let gone = draft.changed::<T>().filter_map(|(before, after)| before.filter(|_| after.is_none()));
    gone.map(|document| name(document)).collect()
}

fn keep(draft: &mut Draft<'_>, new: &[FormerName], limit: usize) {
    if new.is_empty() {
        return;
    }
    let mut known: Vec<_> = draft.state().all::<FormerName>().map(|it| (it.deleted_at, &it.id)).collect();
    let excess = (known.len() + new.len()).saturating_sub(limit);
    if (1..known.len()).contains(&excess) {
        known.select_nth_unstable(excess);
    }
    let mut oldest = known.into_iter().take(excess);
    for name in new {
        if !draft.has_room() {
            return;
        }
        if let Some((_, id)) = oldest.next() {
            draft.delete::<FormerName>(id);
        }
        draft.put(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::State;

    #[test]
    fn the_oldest_name_makes_room() {
        let name = |id: &str, at| FormerName { id: id.to_owned(), deleted_at: Time(at), ..FormerName::default() };
        let mut state = State::new();
        for known in [name("a", 2), name("b", 1)] {
            state.put(&format!("former-name/{}", known.id), &serde_json::to_vec(&known).unwrap()).unwrap();
        }
        let mut draft = Draft::new(&state, Time(3), uuid::Uuid::nil());
        keep(&mut draft, &[name("c", 3)], 2);
        assert_eq!(["a", "b", "c"].map(|id| draft.after::<FormerName>(id).is_some()), [true, false, true]);
    }
}
