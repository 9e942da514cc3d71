//! A change on its way: what is put, what is deleted, and at most one command to the cluster, all in one entry of its log.
//! D1: it takes effect only on the state that it was computed from. Whoever writes one need not think of what others do meanwhile.

use super::secret::seal::Sealer;
use super::state::{Document, State, key};
use super::task::{Task, Work};
use super::{Fault, Time};
use ashlar_types::control::ControlRequest;
use ashlar_types::records::RecordsChange;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// See the header of this file. Changes are seen by [`Draft::state`] only after they have taken effect.
#[derive(Debug)]
pub struct Draft<'a> {
    state: &'a State,
    now: Time,
    instance: Uuid,
    sealer: Option<Sealer<'a>>,
    /// `None`: deleted.
    records: BTreeMap<String, Option<Vec<u8>>>,
    command: Option<ControlRequest>,
}

/// What of it goes to the metadata service.
#[derive(Debug)]
pub struct Changes {
    /// `None`: deleted.
    pub records: BTreeMap<String, Option<Vec<u8>>>,
    pub command: Option<ControlRequest>,
}

impl<'a> Draft<'a> {
    /// `instance`: of the API, who works on the tasks that begin with this change.
    pub fn new(state: &'a State, now: Time, instance: Uuid) -> Draft<'a> {
        Draft { state, now, instance, sealer: None, records: BTreeMap::new(), command: None }
    }

    /// With what it takes to make and copy keys.
    pub fn with_sealer(self, sealer: Option<Sealer<'a>>) -> Draft<'a> {
        Draft { sealer, ..self }
    }

    pub fn sealer(&self) -> Option<&Sealer<'a>> {
        self.sealer.as_ref()
    }

    /// As it was before.
    pub fn state(&self) -> &'a State {
        self.state
    }

    pub fn now(&self) -> Time {
        self.now
    }

    pub fn instance(&self) -> Uuid {
        self.instance
    }

    pub fn put<T: Document>(&mut self, document: &T) {
        self.put_as(document.id(), document);
    }

    /// Puts a document whose key does not end with its own name.
    pub fn put_as<T: Document>(&mut self, id: &str, document: &T) {
        let value = serde_json::to_vec(document).expect("our own structures have a JSON form");
        self.records.insert(key::<T>(id), Some(value));
    }

    pub fn delete<T: Document>(&mut self, id: &str) {
        self.records.insert(key::<T>(id), None);
    }

    /// One that is no document of the API's.
    pub fn delete_record(&mut self, key: String) {
        self.records.insert(key, None);
    }

    /// Done together with the rest, or the rest isn't done either. At most one: a second would have to undo the first.
    pub fn command(&mut self, command: ControlRequest) {
        assert!(self.command.is_none(), "a change carries one command at most");
        self.command = Some(command);
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.command.is_none()
    }

    pub fn has_command(&self) -> bool {
        self.command.is_some()
    }

    pub fn pending_command(&self) -> Option<&ControlRequest> {
        self.command.as_ref()
    }

    /// Returns how many more records and bytes the transaction can take.
    pub fn room(&self) -> (usize, usize) {
        let bytes = self.sizes().chain(self.keys().map(str::len)).sum();
        (RecordsChange::KEYS_MAX.saturating_sub(self.records.len()), RecordsChange::BYTES_MAX.saturating_sub(bytes))
    }

    /// Whether a batch may take another document. Leaves room for two of the largest size, and for the records that go with a volume.
    pub fn has_room(&self) -> bool {
        self.records.len() < RecordsChange::KEYS_MAX / 2 && self.sizes().sum::<usize>() < RecordsChange::BYTES_MAX / 4
    }

    /// The sizes of the documents put so far, in bytes.
    pub fn sizes(&self) -> impl Iterator<Item = usize> {
        self.records.values().flatten().map(Vec::len)
    }

    /// What takes longer than one change: this instance goes on with it once the change has taken effect, and another one if this dies.
    pub fn begin(&mut self, id: Uuid, work: Work) {
        self.put(&Task::new(id, work, self.instance, self.now));
    }

    pub fn finish(self) -> Changes {
        Changes { records: self.records, command: self.command }
    }

    /// Of all records that are put or deleted so far.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.records.keys().map(String::as_str)
    }

    /// What becomes of documents of a kind: each as it was, if it was there, and as it will be, if it will.
    pub fn changed<T: Document>(&self) -> impl Iterator<Item = (Option<&'a Arc<T>>, Option<T>)> {
        let kind = key::<T>("");
        let first = kind.clone();
        let rows = self.records.range(first..).map_while(move |(key, value)| Some((key.strip_prefix(&kind)?, value)));
        rows.map(move |(id, value)| (self.state.get::<T>(id), value.as_deref().map(read)))
    }

    /// As it will be.
    pub fn after<T: Document>(&self, id: &str) -> Option<Arc<T>> {
        match self.records.get(&key::<T>(id)) {
            None => self.state.get::<T>(id).cloned(),
            Some(value) => value.as_deref().map(|value| Arc::new(read(value))),
        }
    }

    /// Those that will be there and are meant.
    pub fn all_after<T: Document>(&self, is_meant: impl Fn(&T) -> bool) -> Vec<Arc<T>> {
        let stays = |one: &&Arc<T>| is_meant(one) && !self.records.contains_key(&key::<T>(one.id()));
        let changed = self.changed::<T>().filter_map(|(_, after)| after.filter(|after| is_meant(after)));
        self.state.all::<T>().filter(stays).cloned().chain(changed.map(Arc::new)).collect()
    }

    /// For whoever may only change what is there.
    pub fn find<T: Document>(&self, id: &str) -> Result<&'a T, Fault> {
        self.state.find::<T>(id).map(|document| &**document)
    }
}

fn read<T: Document>(value: &[u8]) -> T {
    serde_json::from_slice(value).expect("it was written from such a document just now")
}
