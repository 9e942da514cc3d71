//! One operation at a time for each volume, snapshot or name.

use crate::Result;
use std::collections::BTreeSet;
use std::sync::Mutex;
use tonic::Status;

#[derive(Debug, Default)]
pub struct Locks(Mutex<BTreeSet<String>>);

pub struct Lock<'a> {
    locks: &'a Locks,
    key: String,
}

impl Locks {
    /// Refuses instead of waiting, so that retries do not pile up behind a stuck operation.
    pub fn take(&self, kind: &str, name: &str) -> Result<Lock<'_>> {
        let key = format!("{kind} {name}");
        if !self.0.lock().expect("not poisoned").insert(key.clone()) {
            return Err(Status::aborted(format!("another operation on {key} is in progress")));
        }
        Ok(Lock { locks: self, key })
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        self.locks.0.lock().expect("not poisoned").remove(&self.key);
    }
}
