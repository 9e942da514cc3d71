//! Records: what the volume API keeps here, by key. Only owner.rs looks into them.
//! K1: a record stands among the changes once, at the revision of its last one; so does a deletion, for as long as it is remembered.
//! K2: no deletion after `forgotten` is forgotten. Who has all changes up to a later revision can be told the difference; anybody else begins from
//! nothing, and a condition on what changed since an earlier revision doesn't hold.
//! K3: what a change did has one revision, and is told in one answer.
//! K4: nothing here is part of the cluster view: its watchers are not woken.
//! What is asked before each read, and checked before each change, costs as much as there are changes since, however many records there are.

use crate::state::{ClusterState, Outcome, invalid, limit};
use ashlar_types::Revision;
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::records::{Condition, Record, RecordKey, RecordsChange, RecordsDelta};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Deletions that are remembered.
const GONE_MAX: usize = 100_000;
const RECORDS_MAX: usize = 1_000_000;
/// Keys and values of all records: the state has to go to a follower in one message.
const BYTES_MAX: usize = 192 << 20;
/// An answer gets no further change once it has so many bytes. One change has at most as many again.
const PAGE_BYTES: usize = 1 << 20;

/// What changed last, by revision; then by key.
type Changes = BTreeSet<(Revision, RecordKey)>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Kept")]
pub(in crate::state) struct Records {
    #[serde(serialize_with = "values")]
    live: BTreeMap<RecordKey, Record>,
    gone: Changes,
    /// K2.
    forgotten: Revision,
    /// Of `live`.
    #[serde(skip)]
    put: Changes,
    /// `gone` by key.
    #[serde(skip)]
    gone_at: BTreeMap<RecordKey, Revision>,
    /// Of all keys and values of `live`.
    #[serde(skip)]
    bytes: usize,
}

/// What a snapshot holds of them: the rest follows from it.
#[derive(Deserialize)]
struct Kept {
    live: Vec<Record>,
    gone: Changes,
    forgotten: Revision,
}

fn values<S: Serializer>(live: &BTreeMap<RecordKey, Record>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(live.values())
}

impl TryFrom<Kept> for Records {
    type Error = &'static str;
    fn try_from(kept: Kept) -> Result<Records, &'static str> {
        let Kept { live, gone, forgotten } = kept;
        let count = live.len();
        let records = Records {
            bytes: live.iter().map(size).sum(),
            put: live.iter().map(|record| (record.revision, record.key.clone())).collect(),
            live: live.into_iter().map(|record| (record.key.clone(), record)).collect(),
            gone_at: gone.iter().map(|(revision, key)| (key.clone(), *revision)).collect(),
            gone,
            forgotten,
        };
        let is_sound = records.live.len() == count && records.is_consistent();
        if is_sound { Ok(records) } else { Err("duplicate record") }
    }
}

fn size(record: &Record) -> usize {
    record.key.as_str().len() + record.value.len()
}

/// Those after a revision.
fn after(changes: &Changes, revision: Revision) -> impl Iterator<Item = &(Revision, RecordKey)> {
    changes.range((Revision(revision.0.saturating_add(1)), RecordKey::first())..)
}

impl Records {
    pub(in crate::state) fn put(&mut self, revision: Revision, key: RecordKey, value: Vec<u8>) {
        self.forget_change(&key);
        let record = Record { key: key.clone(), revision, value: value.into() };
        self.bytes += size(&record);
        self.put.insert((revision, key.clone()));
        self.live.insert(key, record);
    }

    /// What isn't there was deleted already, if ever it was there.
    pub(in crate::state) fn delete(&mut self, revision: Revision, key: RecordKey) {
        if self.live.contains_key(&key) {
            self.forget_change(&key);
            self.gone.insert((revision, key.clone()));
            self.gone_at.insert(key, revision);
        }
    }

    /// K1: another one takes its place.
    fn forget_change(&mut self, key: &RecordKey) {
        if let Some(old) = self.live.remove(key) {
            self.bytes -= size(&old);
            self.put.remove(&(old.revision, old.key));
        }
        if let Some(revision) = self.gone_at.remove(key) {
            self.gone.remove(&(revision, key.clone()));
        }
    }

    /// Remembers no more than so many deletions.
    pub(super) fn forget_deletions(&mut self, remembered: usize) {
        while self.gone.len() > remembered {
            let (revision, key) = self.gone.pop_first().expect("there are more");
            self.gone_at.remove(&key);
            self.forgotten = revision;
        }
    }

    /// `now`: the revision of the state. Nobody can have seen a later one.
    pub(in crate::state) fn holds(&self, condition: &Condition, now: Revision) -> bool {
        match condition {
            Condition::At { key, revision } => {
                self.live.get(key).map_or(Revision(0), |record| record.revision) == *revision
            }
            Condition::Unchanged { prefix, since } => {
                let mut changes = after(&self.put, *since).chain(after(&self.gone, *since));
                (self.forgotten..=now).contains(since) && !changes.any(|(_, key)| key.as_str().starts_with(prefix))
            }
        }
    }

    /// Whether it never holds again, whatever is under way. That there is no record may still become true, so it doesn't count.
    fn is_lost(&self, condition: &Condition) -> bool {
        match condition {
            Condition::At { revision: Revision(0), .. } => false,
            Condition::At { key, revision } => {
                let live = self.live.get(key).map(|record| record.revision);
                live.or(self.gone_at.get(key).copied()) > Some(*revision)
            }
            Condition::Unchanged { .. } => !self.holds(condition, Revision(u64::MAX)),
        }
    }

    /// What changed after `revision`, for who got all of it up to there, or is reading a whole that was begun at `whole_at`: deletions until then were
    /// left out of that.
    pub(in crate::state) fn since(&self, revision: Revision, whole_at: Revision, now: Revision) -> RecordsDelta {
        let is_known = revision > Revision(0) && (self.forgotten..=now).contains(&revision.max(whole_at));
        let (from, whole_at) = if is_known { (revision, whole_at) } else { (Revision(0), now) };
        let mut delta =
            RecordsDelta { revision: now, whole: !is_known, whole_at, records: vec![], gone: vec![], more: false };
        let mut put = after(&self.put, from).peekable();
        let mut gone = after(&self.gone, from.max(whole_at)).peekable();
        let mut bytes = 0;
        let mut last = from;
        while let Some(next) = [put.peek(), gone.peek()].into_iter().flatten().map(|(revision, _)| *revision).min() {
            if bytes >= PAGE_BYTES {
                (delta.revision, delta.more) = (last, true);
                break;
            }
            while let Some((_, key)) = put.next_if(|(revision, _)| *revision == next) {
                let record = &self.live[key];
                bytes += size(record);
                delta.records.push(record.clone());
            }
            while let Some((_, key)) = gone.next_if(|(revision, _)| *revision == next) {
                bytes += key.as_str().len();
                delta.gone.push(key.clone());
            }
            last = next;
        }
        delta
    }

    /// Those whose keys begin with `prefix`, by key.
    fn of(&self, prefix: &str, after: Option<&RecordKey>, now: Revision) -> RecordsDelta {
        let mut delta =
            RecordsDelta { revision: now, whole: after.is_none(), whole_at: now, ..RecordsDelta::default() };
        let begin = match after {
            Some(after) => Bound::Excluded(after.clone()),
            None => RecordKey::new(prefix).map_or(Bound::Unbounded, Bound::Included),
        };
        let found = self.live.range((begin, Bound::Unbounded)).map(|(_, record)| record);
        let mut bytes = 0;
        for record in found.take_while(|record| record.key.as_str().starts_with(prefix)) {
            if bytes >= PAGE_BYTES {
                delta.more = true;
                break;
            }
            bytes += size(record);
            delta.records.push(record.clone());
        }
        delta
    }

    /// Whether there is room for what a change puts. Where there is none, whatever needs no more than before still works.
    fn check_room(&self, change: &RecordsChange) -> Result<(), ControlError> {
        let changed = change.put.iter().map(|(key, _)| key).chain(&change.delete);
        let (mut count, mut bytes) = (self.live.len(), self.bytes);
        for old in changed.filter_map(|key| self.live.get(key)) {
            (count, bytes) = (count - 1, bytes - size(old));
        }
        count += change.put.len();
        bytes += change.put.iter().map(|(key, value)| key.as_str().len() + value.len()).sum::<usize>();
        if count > RECORDS_MAX.max(self.live.len()) {
            return Err(limit(format!("there are {} records; at most {RECORDS_MAX} are allowed", self.live.len())));
        }
        if bytes > BYTES_MAX.max(self.bytes) {
            return Err(limit(format!("the records total {} bytes; at most {BYTES_MAX} are allowed", self.bytes)));
        }
        Ok(())
    }

    pub(in crate::state) fn is_near_limit(&self, is_near: impl Fn(usize, usize) -> bool) -> bool {
        is_near(self.live.len(), RECORDS_MAX) || is_near(self.bytes, BYTES_MAX)
    }

    fn is_consistent(&self) -> bool {
        let changes = self.put.iter().all(|(at, key)| self.live.get(key).is_some_and(|r| r.revision == *at));
        let deletions = self.gone.iter().all(|(at, key)| self.gone_at.get(key) == Some(at));
        let once = self.put.len() == self.live.len() && self.gone.len() == self.gone_at.len();
        changes && deletions && once && self.gone_at.keys().all(|key| !self.live.contains_key(key))
    }
}

impl ClusterState {
    pub fn record(&self, key: &str) -> Option<&Record> {
        self.access.records.live.get(&RecordKey::new(key).ok()?)
    }

    /// Those whose keys begin with `prefix`, each with the rest of its key.
    pub fn records_below(&self, prefix: &str) -> impl Iterator<Item = (&str, &Record)> {
        let from = self.access.records.live.range(RecordKey::new(prefix).unwrap_or_else(|_| RecordKey::first())..);
        from.map_while(move |(key, record)| Some((key.as_str().strip_prefix(prefix)?, record)))
    }

    /// Refuses what the log would refuse as well, without an entry that has to be written for it. It may be asked of a state that is not the newest.
    pub(crate) fn check_records_change(&self, change: &RecordsChange) -> Result<(), ControlError> {
        change.check(self.rules().record_value_bytes_max()).map_err(|error| invalid(error.to_string()))?;
        match change.conditions.iter().find(|condition| self.access.records.is_lost(condition)) {
            Some(lost) => Err(ControlError::Conflict(lost.clone())),
            None => Ok(()),
        }
    }

    pub(in crate::state) fn records_change(&mut self, change: RecordsChange) -> Outcome {
        change.check(self.rules().record_value_bytes_max()).map_err(|error| invalid(error.to_string()))?;
        self.access.records.check_room(&change)?;
        let revision = Revision(self.applied);
        let RecordsChange { conditions, command, put, delete } = change;
        if let Some(broken) = conditions.into_iter().find(|condition| !self.access.records.holds(condition, revision)) {
            return Err(ControlError::Conflict(broken));
        }
        let claims = self.check_claims(command.is_some(), &put, &delete)?;
        command.iter().try_for_each(|command| self.check_tenant_deletion(command, &claims))?;
        // The last that can be refused, and it leaves no trace if it is (S3).
        let reply = command.map(|command| self.apply_request(command)).transpose()?.map(Box::new);
        put.into_iter().for_each(|(key, value)| self.access.records.put(revision, key, value));
        delete.into_iter().for_each(|key| self.access.records.delete(revision, key));
        self.apply_claims(claims);
        self.access.records.forget_deletions(GONE_MAX);
        Ok(ControlReply::RecordsChanged { revision, reply })
    }

    pub(in crate::state) fn records_since(&self, revision: Revision, whole_at: Revision) -> Outcome {
        Ok(ControlReply::Records(self.access.records.since(revision, whole_at, Revision(self.applied))))
    }

    pub(in crate::state) fn records_of(&self, prefix: &str, after: Option<&RecordKey>) -> Outcome {
        Ok(ControlReply::Records(self.access.records.of(prefix, after, Revision(self.applied))))
    }

    pub(in crate::state) fn assert_records(&self) {
        assert!(self.access.records.is_consistent(), "K1: each record stands once among the changes");
        assert!(self.access.records.forgotten.0 <= self.applied, "K2: what is forgotten has been");
        assert!(self.access.records.gone.len() <= GONE_MAX, "deletions are forgotten some time");
    }
}

#[cfg(test)]
mod tests;
