//! Display names: `PROJECT/NAME` in place of `volume-UUID` (docs/guide/names.md).
//!
//! A display name is one shell word, and always has a `/` or a `~`. No cluster name has either, so a tenant cannot
//! choose a name that takes the place of one.

mod fetch;
mod mention;
mod object;
#[cfg(test)]
mod tests;

pub(crate) use mention::is_id;
pub use mention::parse;
pub use object::{Kind, Object, Presence};

use crate::text::{cut, width};
use mention::{Mention, is_name_character, mentions};
use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

const ID_DIGITS: usize = 8;
/// With these, `PROJECT/VOLUME@SNAPSHOT` fits into one line of 120 columns.
const PROJECT_COLUMNS: usize = 24;
const NAME_COLUMNS: usize = 44;

#[derive(Debug, Default)]
pub struct Names {
    /// By generated name.
    objects: HashMap<String, Object>,
    /// The generated names of the volumes whose cluster name has another id, as after `cinder manage`.
    aliases: HashMap<String, String>,
    /// The generated names of the objects that share their display name.
    duplicates: OnceLock<HashSet<String>>,
    fetched: fetch::Fetched,
}

/// Whether [`Names::replace`] could change the text.
pub fn has_generated_names(text: &str) -> bool {
    !mentions(text).is_empty()
}

impl Names {
    /// Adds an object, unless it is known from a better source.
    pub fn insert(&mut self, object: Object) {
        let key = object.generated_name();
        if self.objects.get(&key).is_some_and(|known| known.presence <= object.presence) {
            return;
        }
        let alias = object.cluster_name.as_ref().filter(|name| **name != key && parse(name).is_some());
        if let (Some(alias), Kind::Volume, Presence::Live) = (alias, object.kind, object.presence) {
            self.aliases.insert(alias.clone(), key.clone());
        }
        self.objects.insert(key, object);
        self.duplicates.take();
    }

    /// Replaces generated names with display names. Unknown ones stay, so each name in the result works in a command.
    pub fn replace(&self, text: &str) -> String {
        self.substitute(text, false)
    }

    /// Like [`Names::replace`], for text about the past: it follows renamed volumes, and shortens unknown ids.
    pub fn replace_in_history(&self, text: &str) -> String {
        self.substitute(text, true)
    }

    fn substitute(&self, text: &str, is_history: bool) -> String {
        let words = LazyCell::new(|| text.split(|c| !is_name_character(c)).collect::<HashSet<_>>());
        let (mut result, mut copied) = (String::with_capacity(text.len()), 0);
        for Mention { start, word, kind, id } in mentions(text) {
            let follows_volume = text[..start].ends_with('@');
            let shown = match self.get(word).filter(|it| is_history || it.name_in_cluster() == word) {
                Some(object) if follows_volume || kind == Kind::Snapshot => {
                    let name = name_of(object);
                    // Without its id, the name would select an operator's snapshot, or read as a cluster name.
                    let is_taken = !is_history
                        && (words.contains(name.as_str()) || (follows_volume && (copied == 0 || copied + 1 < start)));
                    let needs_id = is_taken || kind != Kind::Snapshot || parse(&name).is_some();
                    if needs_id || self.needs_id(object, &name) { with_id(&name, id) } else { name }
                }
                // The holder of an attachment, which `volume detach --gateway` takes.
                Some(_) if kind == Kind::Backup && !is_history => continue,
                Some(object) => self.display_name(object),
                None if is_history => short(id).to_owned(),
                None if kind == Kind::Project => id.to_owned(),
                None => continue,
            };
            result.extend([&text[copied..start], shown.as_str()]);
            copied = start + word.len();
        }
        result + &text[copied..]
    }

    fn get(&self, word: &str) -> Option<&Object> {
        self.objects.get(self.aliases.get(word).map_or(word, String::as_str))
    }

    pub fn display_name(&self, object: &Object) -> String {
        let name = name_of(object);
        let Some(project) = self.project_of(object) else { return name };
        match self.needs_id(object, &name) || width(&project) > PROJECT_COLUMNS {
            true => self.name_with_id(object),
            false => format!("{project}/{name}"),
        }
    }

    fn name_with_id(&self, object: &Object) -> String {
        let project = self.project_of(object).unwrap_or_default();
        format!("{}/{}", cut(&project, PROJECT_COLUMNS), with_id(&name_of(object), &object.id))
    }

    fn needs_id(&self, object: &Object, name: &str) -> bool {
        object.presence == Presence::Deleted
            || name == UNNAMED
            || width(name) > NAME_COLUMNS
            || self.duplicates.get_or_init(|| self.find_duplicates()).contains(&object.generated_name())
    }

    fn find_duplicates(&self) -> HashSet<String> {
        let (mut first, mut duplicates) = (HashMap::new(), HashSet::new());
        for (key, object) in self.objects.iter().filter(|(_, object)| object.presence != Presence::Deleted) {
            let scope = if object.kind == Kind::Snapshot { object.volume_id.clone() } else { self.project_of(object) };
            if let Some(other) = first.insert((object.kind, scope, name_of(object)), key) {
                duplicates.extend([other.clone(), key.clone()]);
            }
        }
        duplicates
    }

    fn project_of(&self, object: &Object) -> Option<String> {
        let id = object.project_id.as_ref()?;
        let name = self.objects.get(&format!("project-{id}")).map_or_else(|| shell_word(short(id)), name_of);
        // A leading hyphen would start an option.
        Some(name.replace('/', "_").replacen('-', "_", usize::from(name.starts_with('-'))))
    }

    /// Returns the objects that a display name can mean, by id. A deleted object is found only with its `~ID`.
    pub fn find(&self, kind: Kind, typed: &str) -> Vec<&Object> {
        let Some((project, name)) = typed.split_once('/') else { return Vec::new() };
        let (project, name, id) = (shell_word(project), shell_word(name), typed.rsplit_once('~').map(|(_, id)| id));
        let is_meant = |it: &&Object| match id {
            Some(id) => it.id.starts_with(id) && self.name_with_id(it) == typed,
            None => {
                it.presence != Presence::Deleted
                    && name_of(it) == name
                    && self.project_of(it).as_ref() == Some(&project)
            }
        };
        let mut found: Vec<_> = self.objects.values().filter(|it| it.kind == kind).filter(is_meant).collect();
        found.sort_by(|a, b| a.id.cmp(&b.id));
        found
    }

    /// Whether `typed`, the part after the `@`, can mean the snapshot with this cluster name.
    pub fn means_snapshot(&self, typed: &str, cluster_name: &str) -> bool {
        self.get(cluster_name).is_some_and(|it| match typed.contains('~') {
            true => with_id(&name_of(it), &it.id) == typed,
            false => it.kind == Kind::Snapshot && name_of(it) == shell_word(typed),
        })
    }
}

const UNNAMED: &str = "unnamed";

fn name_of(object: &Object) -> String {
    shell_word(object.name.as_deref().map(str::trim).filter(|name| !name.is_empty()).unwrap_or(UNNAMED))
}

/// Replaces whatever a shell, a terminal or a list of names would interpret.
fn shell_word(text: &str) -> String {
    text.replace(|c: char| !c.is_alphanumeric() && !matches!(c, '.' | '-' | '/'), "_")
}

fn with_id(name: &str, id: &str) -> String {
    format!("{}~{}", cut(name, NAME_COLUMNS - ID_DIGITS - 1), short(id))
}

pub(crate) fn short(id: &str) -> &str {
    cut(id, ID_DIGITS)
}
