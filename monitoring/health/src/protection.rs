//! Fetches mirrors and schedules. These lists can be long, so periodic collectors reuse them for a while.

use crate::gather::call;
use ashlar_schedule_types::protection::Summary;
use ashlar_schedule_types::{KEY_PREFIX, Schedule};
use ashlar_types::control::{ControlReply as Reply, ControlRequest as Request};
use ashlar_types::mirror::{Link, Mirror, MirrorList};
use ashlar_wire_control::{ControlClientError, records};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// For each mirrored volume and each schedule, so that a collector's cost does not grow with their number.
const AGE_PER_ITEM: Duration = Duration::from_millis(10);
const AGE_MAX: Duration = Duration::from_secs(30);

/// Mirrors and schedules, each sorted by name.
#[derive(Clone, Debug, Default)]
pub struct Protection {
    /// When they were listed, in milliseconds since 1970. Lags count up to this time, so an old list raises no alarm.
    pub at_ms: u64,
    pub mirrors: Vec<Mirror>,
    pub links: Vec<Link>,
    pub schedules: Vec<Schedule>,
    /// As an API instance has last stored it.
    pub summary: Summary,
}

impl Protection {
    /// When they were listed, in seconds since 1970.
    pub fn at(&self) -> u64 {
        self.at_ms / 1000
    }

    fn age_max(&self) -> Duration {
        let items = self.mirrors.iter().map(|mirror| mirror.members.len()).sum::<usize>() + self.schedules.len();
        AGE_MAX.min(AGE_PER_ITEM * items as u32)
    }
}

/// What a periodic collector keeps between its calls of [`gather`](crate::gather()).
#[derive(Debug, Default)]
pub struct ProtectionCache(Mutex<Cached>);

#[derive(Debug, Default)]
struct Cached {
    /// With the time at which its fetch began.
    last: Option<(Instant, Arc<Protection>)>,
    invalidated: Option<Instant>,
}

impl ProtectionCache {
    /// Discards the cached lists, and those of a fetch that is in flight.
    pub fn invalidate(&self) {
        self.lock().invalidated = Some(Instant::now());
    }

    fn lock(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn recent(&self, now: Instant) -> Option<Arc<Protection>> {
        let cached = self.lock();
        let (began, last) = cached.last.clone()?;
        (Some(began) > cached.invalidated && now - began < last.age_max()).then_some(last)
    }

    pub(crate) async fn get<F>(
        &self,
        ask: impl Fn(Request) -> F,
        leader_time: u64,
        now: Instant,
    ) -> Result<Arc<Protection>, ControlClientError>
    where
        F: Future<Output = Result<Reply, ControlClientError>>,
    {
        if let Some(recent) = self.recent(now) {
            return Ok(recent);
        }
        let fetched = Arc::new(fetch(ask, leader_time).await?);
        self.lock().last = Some((now, fetched.clone()));
        Ok(fetched)
    }
}

async fn fetch<F>(ask: impl Fn(Request) -> F, leader_time: u64) -> Result<Protection, ControlClientError>
where
    F: Future<Output = Result<Reply, ControlClientError>>,
{
    // The caller's clock may be wrong, so it only refines the leader's whole second.
    let own_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let at_ms = own_ms.clamp(leader_time * 1000, leader_time * 1000 + 999);
    let mut list: MirrorList = call(&ask, Request::MirrorList(Box::default())).await?;
    let mut found = Vec::new();
    records::scan(|request| call(&ask, request), KEY_PREFIX, |record| found.push(record)).await?;
    let mut schedules: Vec<_> = found.iter().filter_map(Schedule::from_record).collect();
    let summary = found.iter().find_map(Summary::from_record);
    list.mirrors.sort_by_cached_key(|mirror| mirror.name.clone());
    schedules.sort_by_cached_key(|schedule| schedule.name.clone());
    Ok(Protection { at_ms, mirrors: list.mirrors, links: list.links, schedules, summary: summary.unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_schedule_types::{Action, Policy, Retention, ScheduleId, Target, Timing};
    use ashlar_types::records::{Record, RecordsDelta};
    use ashlar_types::{Name, Revision};
    use std::cell::Cell;

    fn record(number: u64) -> Record {
        let (timing, keep) = (Timing::Every(60), Retention { last: 1, ..Retention::default() });
        let policy = Policy {
            action: Action::Snapshot,
            timing,
            zone: "UTC".into(),
            keep,
            paused: false,
            verify: None,
            tiering: None,
        };
        let (name, target) =
            (Name::new(&format!("s{number:03}")).unwrap(), Target::Label { key: "a".into(), value: None });
        let schedule = Schedule::new(ScheduleId(number), name, target, policy, 0).unwrap();
        let Request::RecordsChange(mut change) = schedule.create() else { panic!("a schedule is a record") };
        let (key, value) = change.put.remove(0);
        Record { key, revision: Revision(1), value: value.into() }
    }

    #[tokio::test]
    async fn long_lists_are_paged_and_reused_until_they_are_old_or_invalidated() {
        let (cache, fetches, start) = (ProtectionCache::default(), Cell::new(0), Instant::now());
        let ask = |request| {
            let Request::RecordsOf { after, .. } = request else {
                fetches.set(fetches.get() + 1);
                return std::future::ready(Ok(Reply::Mirrors(Box::default())));
            };
            let records = if after.is_none() { 0..100 } else { 100..200 }.map(record).collect();
            std::future::ready(Ok(Reply::Records(RecordsDelta {
                records,
                more: after.is_none(),
                ..Default::default()
            })))
        };
        cache.get(ask, 6, start).await.unwrap();
        cache.invalidate();
        assert!(cache.recent(start).is_none());

        let start = Instant::now() + Duration::from_millis(1);
        for (second, expected) in [(0, (2, 7)), (1, (2, 7)), (2, (3, 9))] {
            let found = cache.get(ask, 7 + second, start + Duration::from_secs(second)).await.unwrap();
            assert_eq!(((fetches.get(), found.at()), found.schedules.len()), (expected, 200));
        }
    }
}
