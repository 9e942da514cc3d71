//! What all instances of the API know: documents, kept as records `kind/id` in the metadata service, as this instance has read them.
//! T1: a state is that of one revision, never a mixture of two.
//! T2: the indexes and sums of a table say nothing else than its rows.

use super::quota::{Counter, Use};
use super::replication::Mirrors;
use super::{Caller, Fault};
use ashlar_types::Revision;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// One kind of document. Kept as JSON: fields may be added with a default, so older documents stay readable; none changes its meaning.
pub trait Document: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The first part of its records' keys, without a slash.
    const KIND: &'static str;
    /// As a refusal names it: `Volume`.
    const NAME: &'static str;

    /// Unique among its kind; printable, without spaces.
    fn id(&self) -> &str;

    /// To whom it belongs, if to anybody.
    fn project(&self) -> Option<&str> {
        None
    }

    /// What it belongs to: the volume of a snapshot.
    fn parent(&self) -> Option<&str> {
        None
    }

    /// What it takes of its project's quotas, as long as it exists.
    fn uses(&self) -> Vec<Use> {
        Vec::new()
    }

    /// What exists before anybody made it. A record of the same id takes its place; such a record is never deleted.
    fn built_in() -> Vec<Self>
    where
        Self: Sized,
    {
        Vec::new()
    }
}

pub fn key<T: Document>(id: &str) -> String {
    format!("{}/{id}", T::KIND)
}

struct Table<T> {
    rows: BTreeMap<String, Arc<T>>,
    by_project: BTreeSet<(String, String)>,
    by_parent: BTreeSet<(String, String)>,
    /// By project: what its rows take of the quotas. Nothing is kept that is zero.
    used: BTreeMap<String, BTreeMap<Counter, u64>>,
}

/// A table, whatever is in it.
trait AnyTable: Send + Sync {
    fn put(&mut self, id: &str, value: &[u8]) -> Result<(), serde_json::Error>;
    fn remove(&mut self, id: &str);
    fn clear(&mut self);
    fn used(&self, project: &str, counter: &Counter) -> u64;
    fn as_any(&self) -> &dyn Any;
}

impl<T: Document> Table<T> {
    fn new() -> Table<T> {
        let mut table = Table {
            rows: BTreeMap::new(),
            by_project: BTreeSet::new(),
            by_parent: BTreeSet::new(),
            used: BTreeMap::new(),
        };
        for document in T::built_in() {
            let id = document.id().to_owned();
            table.insert(&id, document);
        }
        table
    }

    fn insert(&mut self, id: &str, document: T) {
        let entry = |of: &str| (of.to_owned(), id.to_owned());
        self.by_project.extend(document.project().map(entry));
        self.by_parent.extend(document.parent().map(entry));
        if let Some(project) = document.project() {
            for (counter, amount) in document.uses().iter().flat_map(Use::counted) {
                *self.used.entry(project.to_owned()).or_default().entry(counter).or_default() += amount;
            }
        }
        self.rows.insert(id.to_owned(), Arc::new(document));
    }

    fn give_back(&mut self, document: &T) {
        let Some(project) = document.project() else { return };
        let Some(used) = self.used.get_mut(project) else { return };
        for (counter, amount) in document.uses().iter().flat_map(Use::counted) {
            let sum = used.get_mut(&counter).expect("T2");
            *sum = sum.checked_sub(amount).expect("T2");
            if *sum == 0 {
                used.remove(&counter);
            }
        }
        if used.is_empty() {
            self.used.remove(project);
        }
    }

    fn ids<'a>(index: &'a BTreeSet<(String, String)>, of: &'a str) -> impl Iterator<Item = &'a str> {
        index.range((of.to_owned(), String::new())..).take_while(move |(key, _)| key == of).map(|(_, id)| id.as_str())
    }
}

impl<T: Document> AnyTable for Table<T> {
    fn put(&mut self, id: &str, value: &[u8]) -> Result<(), serde_json::Error> {
        let document: T = serde_json::from_slice(value)?;
        self.remove(id);
        self.insert(id, document);
        Ok(())
    }

    fn remove(&mut self, id: &str) {
        let Some(document) = self.rows.remove(id) else { return };
        let entry = |of: &str| (of.to_owned(), id.to_owned());
        for (index, of) in [(&mut self.by_project, document.project()), (&mut self.by_parent, document.parent())] {
            of.map(entry).inspect(|entry| assert!(index.remove(entry), "T2"));
        }
        self.give_back(&document);
    }

    fn clear(&mut self) {
        *self = Table::new();
    }

    fn used(&self, project: &str, counter: &Counter) -> u64 {
        self.used.get(project).and_then(|used| used.get(counter)).copied().unwrap_or(0)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// See the header of this file.
pub struct State {
    revision: Revision,
    /// Where the reading of everything began, for the metadata service.
    whole_at: Revision,
    tables: BTreeMap<&'static str, Box<dyn AnyTable>>,
    mirrors: Mirrors,
}

impl State {
    /// With nothing in it yet. Knows the kinds that are listed here, and passes over others, which are a newer program's.
    pub fn new() -> State {
        let mut state = State {
            revision: Revision(0),
            whole_at: Revision(0),
            tables: BTreeMap::new(),
            mirrors: Mirrors::default(),
        };
        super::register(&mut state);
        state
    }

    pub(super) fn knows<T: Document>(&mut self) {
        let before = self.tables.insert(T::KIND, Box::new(Table::<T>::new()));
        assert!(before.is_none(), "each kind of document has its own name");
    }

    /// Of the last change that is in it.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// T1 does not cover these: they may be older or newer than the records.
    pub fn mirrors(&self) -> &Mirrors {
        &self.mirrors
    }

    pub fn mirrors_mut(&mut self) -> &mut Mirrors {
        &mut self.mirrors
    }

    pub fn whole_at(&self) -> Revision {
        self.whole_at
    }

    pub fn advance(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
    }

    pub fn begun_at(&mut self, whole_at: Revision) {
        self.whole_at = whole_at;
    }

    /// Before it is read anew from the beginning.
    pub fn clear(&mut self) {
        self.revision = Revision(0);
        self.mirrors.on_clear();
        self.tables.values_mut().for_each(|table| table.clear());
    }

    /// A record as it is kept. What is not readable is told, and left as it was: one bad document must not hide all others.
    pub fn put(&mut self, key: &str, value: &[u8]) -> Result<(), serde_json::Error> {
        self.mirrors.on_record(key, true);
        match self.table_of(key) {
            Some((table, id)) => table.put(id, value),
            None => Ok(()),
        }
    }

    pub fn remove(&mut self, key: &str) {
        self.mirrors.on_record(key, false);
        if let Some((table, id)) = self.table_of(key) {
            table.remove(id);
        }
    }

    fn table_of<'k>(&mut self, key: &'k str) -> Option<(&mut Box<dyn AnyTable>, &'k str)> {
        let (kind, id) = key.split_once('/')?;
        Some((self.tables.get_mut(kind)?, id))
    }

    fn table<T: Document>(&self) -> &Table<T> {
        let table = self.tables.get(T::KIND).and_then(|table| table.as_any().downcast_ref());
        table.expect("every kind of document is registered in core/mod.rs")
    }

    pub fn get<T: Document>(&self, id: &str) -> Option<&Arc<T>> {
        self.table::<T>().rows.get(id)
    }

    pub fn find<T: Document>(&self, id: &str) -> Result<&Arc<T>, Fault> {
        self.get(id).ok_or_else(|| Fault::not_found(T::NAME, id))
    }

    /// Finds a document of a project that the caller may know of. Another project's is not found, never forbidden.
    pub fn visible<T: Document>(&self, caller: &Caller, id: &str) -> Result<&Arc<T>, Fault> {
        let found = self.get::<T>(id).filter(|found| found.project().is_some_and(|project| caller.sees(project)));
        found.ok_or_else(|| Fault::not_found(T::NAME, id))
    }

    /// What the documents of a project take of a quota, of whatever kinds they are.
    pub fn used(&self, project: &str, counter: &Counter) -> u64 {
        self.tables.values().map(|table| table.used(project, counter)).sum()
    }

    /// Returns the projects whose documents of one kind count against a quota.
    pub fn projects_using<T: Document>(&self) -> impl Iterator<Item = &str> {
        self.table::<T>().used.keys().map(String::as_str)
    }

    /// In the order of their ids.
    pub fn all<T: Document>(&self) -> impl Iterator<Item = &Arc<T>> {
        self.table::<T>().rows.values()
    }

    pub fn of_project<'a, T: Document>(&'a self, project: &'a str) -> impl Iterator<Item = &'a Arc<T>> {
        let table = self.table::<T>();
        Table::<T>::ids(&table.by_project, project).filter_map(|id| table.rows.get(id))
    }

    /// Those that belong to it: the snapshots of a volume.
    pub fn of_parent<'a, T: Document>(&'a self, parent: &'a str) -> impl Iterator<Item = &'a Arc<T>> {
        let table = self.table::<T>();
        Table::<T>::ids(&table.by_parent, parent).filter_map(|id| table.rows.get(id))
    }
}

impl Default for State {
    fn default() -> State {
        State::new()
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("revision", &self.revision).finish_non_exhaustive()
    }
}
