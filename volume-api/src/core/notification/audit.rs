//! The periodic `exists` events, which Cinder sends from `cinder-volume-usage-audit`. They are made from the state as they are sent,
//! so they take no room in the backlog. The periods of one resource follow each other without a gap.

use super::payload::{Resource, iso};
use crate::core::backup::Backup;
use crate::core::state::key;
use crate::core::{Draft, Snapshot, Time, Volume};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Audit {
    /// Every resource is reported up to this time.
    done_until: Time,
    /// The end of the period that is being sent, and the key of the last resource that is reported for it.
    running: Option<(Time, String)>,
}

pub(super) struct Exists {
    /// Identifies the resource and the period.
    pub identity: String,
    pub name: String,
    pub payload: Value,
}

impl Audit {
    pub fn new(now: Time) -> Audit {
        Audit { done_until: now, running: None }
    }

    /// Returns the end of the period that is due, if any.
    pub fn due(&self, now: Time, seconds: u32) -> Option<Time> {
        let period = i64::from(seconds) * 1_000_000;
        let boundary = Time(now.0 - now.0.checked_rem(period)?);
        // Otherwise a clock that was once far ahead would stop the audit until that date.
        let is_ahead = self.done_until.0 > now.0 + period;
        let running = self.running.as_ref().map(|(end, _)| *end);
        running.or((boundary > self.done_until || is_ahead).then_some(boundary))
    }

    /// Returns up to `count` events of the period up to `end`, and the audit once they are sent.
    pub fn step(&self, draft: &Draft<'_>, end: Time, count: usize) -> (Vec<Exists>, Audit) {
        // In the order of their keys.
        let all = self.left::<Backup>(draft, end).chain(self.left::<Snapshot>(draft, end));
        let (mut keys, events): (Vec<_>, Vec<_>) = all.chain(self.left::<Volume>(draft, end)).take(count).unzip();
        match keys.pop().filter(|_| events.len() == count) {
            Some(last) => (events, Audit { running: Some((end, last)), ..*self }),
            None => (events, Audit::new(end)),
        }
    }

    fn left<R: Resource>(&self, draft: &Draft<'_>, end: Time) -> impl Iterator<Item = (String, Exists)> {
        draft.state().all::<R>().filter_map(move |resource| {
            let key = key::<R>(resource.id());
            (resource.created_at() < end && self.reported_until(&key) < end).then(|| {
                let (name, payload) = event(draft, &**resource, self.done_until, end);
                let identity = format!("{key}/{}", end.0);
                (key, Exists { identity, name, payload })
            })
        })
    }

    fn reported_until(&self, key: &str) -> Time {
        self.running.as_ref().filter(|(_, last)| key <= last.as_str()).map_or(self.done_until, |(end, _)| *end)
    }

    /// Covers the rest of the life of a resource that is being deleted. Cinder's audit reads deleted rows for that.
    pub fn last_event<R: Resource>(&self, draft: &Draft<'_>, resource: &R) -> (String, Value) {
        let beginning = self.reported_until(&key::<R>(resource.id()));
        event(draft, resource, beginning.min(draft.now()), draft.now())
    }
}

fn event<R: Resource>(draft: &Draft<'_>, resource: &R, beginning: Time, end: Time) -> (String, Value) {
    let mut payload = resource.payload(draft);
    for (field, time) in [("audit_period_beginning", beginning), ("audit_period_ending", end)] {
        payload[field] = iso(time).replace('T', " ").into();
    }
    (format!("{}.exists", R::KIND), payload)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::State;
    use serde_json::json;
    use uuid::Uuid;

    const HOUR: i64 = 3_600_000_000;

    #[test]
    fn a_period_is_due_at_its_end_and_after_the_clock_was_set_back() {
        let audit = Audit::new(Time(5 * HOUR));
        assert_eq!(audit.due(Time(5 * HOUR - 1), 3600), None);
        assert_eq!(audit.due(Time(6 * HOUR - 1), 3600), None);
        assert_eq!(audit.due(Time(6 * HOUR), 3600), Some(Time(6 * HOUR)));
        assert_eq!(audit.due(Time(9 * HOUR + 1), 3600), Some(Time(9 * HOUR)));
        assert_eq!(audit.due(Time(HOUR + 1), 3600), Some(Time(HOUR)));
        assert_eq!(audit.due(Time(9 * HOUR), 0), None);
    }

    #[test]
    fn an_audit_resumes_after_the_last_resource_that_was_sent() {
        let mut state = State::new();
        for (id, created_at) in [("a", 0), ("b", 0), ("c", 0), ("too-new", HOUR)] {
            let volume = json!({
                "id": id, "project_id": "p", "user_id": "u", "size": 1, "status": "available", "cluster_name": id,
                "pool": "default", "availability_zone": "nova", "created_at": created_at,
            });
            state.put(&key::<Volume>(id), volume.to_string().as_bytes()).expect("a volume");
        }
        let draft = Draft::new(&state, Time(2 * HOUR), Uuid::nil());
        let ids = |events: Vec<Exists>| Vec::from_iter(events.iter().map(|event| event.payload["volume_id"].clone()));
        let (first, halfway) = Audit::new(Time(0)).step(&draft, Time(HOUR), 2);
        assert_eq!(ids(first), ["a", "b"]);
        assert_eq!(halfway.due(draft.now(), 3600), Some(Time(HOUR)));
        for (id, beginning) in [("b", "1970-01-01 01:00:00+00:00"), ("c", "1970-01-01 00:00:00+00:00")] {
            let (_, payload) = halfway.last_event(&draft, draft.find::<Volume>(id).expect("put above"));
            assert_eq!(payload["audit_period_beginning"], beginning);
        }
        let (second, done) = halfway.step(&draft, Time(HOUR), 2);
        assert_eq!(ids(second), ["c"]);
        assert_eq!(done, Audit::new(Time(HOUR)));
    }
}
