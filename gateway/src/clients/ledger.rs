//! The statistics of one client's requests: rates, latencies, and what the slow ones waited for. A ledger has no clock
//! and does no I/O. Its size is bounded by the requests that the client has in flight.

use super::Totals;
use crate::report::{Client, Latency, SLOW_MS, SlowRequest, Traffic, Waited, Who};
use ashlar_types::{BlockOp, Histogram, Wait};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const SLOW: Duration = Duration::from_millis(SLOW_MS);
/// Rates and latencies cover the current window and the previous one.
const WINDOW: Duration = Duration::from_secs(5);
/// A report lists up to this many slow requests in flight, and as many completed ones.
const SLOW_MAX: usize = 4;
/// How long a slow request is reported after it has completed.
const SLOW_RETENTION: Duration = Duration::from_secs(600);
/// The most wait reasons that are recorded for one request.
const WAITS_MAX: usize = 6;

#[derive(Clone, Copy)]
enum Kind {
    Read,
    Write,
    Other,
}

/// `T` identifies the caller that receives a request's completion.
pub struct Ledger<T> {
    connected: Instant,
    /// The requests in flight, indexed by key.
    open: Vec<Option<(Request, T)>>,
    free: Vec<usize>,
    /// The previous window and the current one.
    windows: [Window; 2],
    requests: u64,
    errors: u64,
    slow_requests: u64,
    /// Completed slow requests with their completion times, newest first.
    slow: VecDeque<(Request, Instant)>,
    /// The counts since the metrics last took them.
    totals: Option<Box<Totals>>,
}

struct Request {
    kind: Kind,
    name: &'static str,
    offset: u64,
    bytes: u64,
    began: Instant,
    /// The time up to which `waited` accounts for the request.
    sampled_at: Instant,
    waited: Vec<(Wait, Duration)>,
}

struct Window {
    began: Instant,
    /// Bytes and latencies in microseconds, indexed by [`Kind`]. Nothing is allocated for an idle client.
    done: [Option<Box<(u64, Histogram)>>; 3],
}

impl<T> Ledger<T> {
    pub fn new(now: Instant) -> Ledger<T> {
        let (open, free, slow) = Default::default();
        let windows = [Window::new(now), Window::new(now)];
        Ledger { connected: now, open, free, windows, requests: 0, errors: 0, slow_requests: 0, slow, totals: None }
    }

    /// Records the start of a request, and returns its key.
    pub fn begin(&mut self, now: Instant, op: &BlockOp, caller: T) -> u64 {
        let key = self.free.pop().unwrap_or_else(|| {
            self.open.push(None);
            self.open.len() - 1
        });
        self.open[key] = Some((Request::new(now, op), caller));
        key as u64
    }

    /// Records a sample, which attributes the time since the previous sample to `wait`.
    pub fn waits(&mut self, now: Instant, key: u64, wait: Wait) {
        let Some(Some((request, _))) = self.open.get_mut(key as usize) else { return };
        let time = now.saturating_duration_since(std::mem::replace(&mut request.sampled_at, now));
        match request.waited.iter().position(|(known, _)| *known == wait) {
            Some(index) => request.waited[index].1 += time,
            None => {
                // Evict the shortest wait, so that the current one is always listed.
                let least = (0..request.waited.len()).min_by_key(|index| request.waited[*index].1);
                if let Some(least) = least.filter(|_| request.waited.len() == WAITS_MAX) {
                    request.waited.remove(least);
                }
                request.waited.push((wait, time));
            }
        }
    }

    pub fn end(&mut self, now: Instant, key: u64, succeeded: bool) -> T {
        let (request, caller) = self.open[key as usize].take().expect("a device completes each request once");
        self.free.push(key as usize);
        let took = now.saturating_duration_since(request.began);
        let (bytes, latencies) = &mut **self.windows[1].done[request.kind as usize].get_or_insert_default();
        let micros = took.as_micros() as u64;
        let moved = if succeeded && !matches!(request.kind, Kind::Other) { request.bytes } else { 0 };
        latencies.add(micros);
        *bytes += moved;
        let totals = self.totals.get_or_insert_default();
        match request.kind {
            Kind::Read => totals.read.add(moved, micros),
            Kind::Write => totals.write.add(moved, micros),
            Kind::Other => totals.others += 1,
        }
        totals.errors += u64::from(!succeeded);
        self.requests += 1;
        self.errors += u64::from(!succeeded);
        if took >= SLOW {
            self.slow_requests += 1;
            self.slow.truncate(SLOW_MAX - 1);
            self.slow.push_front((request, now));
        }
        caller
    }

    /// Takes the counts of the requests that have completed since the previous call.
    pub fn take_totals(&mut self) -> Option<Box<Totals>> {
        self.totals.take()
    }

    pub fn has_older_than(&self, now: Instant, age: Duration) -> bool {
        !self.is_idle() && self.in_flight().any(|request| now >= request.began + age)
    }

    /// Sums the bytes of the in-flight requests that began no later than `then`. Returns `None` if there are none.
    pub fn backlog(&self, then: Instant) -> Option<u64> {
        self.in_flight()
            .filter(|request| request.began <= then)
            .map(|request| request.bytes)
            .reduce(u64::saturating_add)
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight_count() == 0
    }

    pub fn in_flight_count(&self) -> usize {
        self.open.len() - self.free.len()
    }

    fn in_flight(&self) -> impl Iterator<Item = &Request> {
        self.open.iter().flatten().map(|(request, _)| request)
    }

    /// Builds the client's report. It must be called regularly, because it also advances the window.
    pub fn report(&mut self, now: Instant, who: Who) -> Client {
        let mut stuck: Vec<&Request> = self.in_flight().filter(|request| now >= request.began + SLOW).collect();
        stuck.sort_by_key(|request| request.began);
        let stuck = stuck.into_iter().take(SLOW_MAX).map(|request| request.describe(now, None));
        let ended = self.slow.iter().filter(|(_, end)| now < *end + SLOW_RETENTION);
        let slow = stuck.chain(ended.map(|(request, end)| request.describe(now, Some(*end)))).collect();
        let window = now.saturating_duration_since(self.windows[0].began).max(Duration::from_millis(1));
        let [read, write, other] = [Kind::Read, Kind::Write, Kind::Other].map(|kind| self.traffic(kind, window));
        if now >= self.windows[1].began + WINDOW {
            self.windows[0] = std::mem::replace(&mut self.windows[1], Window::new(now));
        }
        Client {
            who,
            connected_seconds: now.saturating_duration_since(self.connected).as_secs(),
            in_flight: self.in_flight_count(),
            requests: self.requests,
            errors: self.errors,
            slow_requests: self.slow_requests,
            window_ms: window.as_millis() as u64,
            read,
            write,
            other,
            slow,
        }
    }

    fn traffic(&self, kind: Kind, window: Duration) -> Traffic {
        let mut done = self.windows.iter().filter_map(|window| window.done[kind as usize].as_deref());
        let Some((mut bytes, mut all)) = done.next().cloned() else { return Traffic::default() };
        for (more, latencies) in done {
            bytes += more;
            all.merge(latencies);
        }
        let rate = |count: u64| count as f64 / window.as_secs_f64();
        let [p50, p99, p999] = [500, 990, 999].map(|thousandths| all.quantile(thousandths));
        Traffic {
            iops: (rate(all.count()) * 10.0).round() / 10.0,
            bytes_per_second: rate(bytes) as u64,
            latency_us: Some(Latency { p50, p99, p999, max: all.max() }),
        }
    }
}

impl Window {
    fn new(began: Instant) -> Window {
        Window { began, done: Default::default() }
    }
}

impl Request {
    fn new(now: Instant, op: &BlockOp) -> Request {
        let (kind, name, offset, bytes) = match op {
            BlockOp::Read { offset, len } => (Kind::Read, "read", *offset, u64::from(*len)),
            BlockOp::Write { offset, data } | BlockOp::Fill { offset, data } => {
                (Kind::Write, "write", *offset, data.len() as u64)
            }
            BlockOp::CompareAndWrite { offset, data, .. } => {
                (Kind::Write, "compare and write", *offset, data.len() as u64)
            }
            BlockOp::Flush => (Kind::Other, "flush", 0, 0),
            BlockOp::Discard { offset, len } => (Kind::Other, "discard", *offset, *len),
            BlockOp::WriteZeroes { offset, len, .. } => (Kind::Other, "write zeroes", *offset, *len),
            BlockOp::Extents { offset, len } | BlockOp::Layers { offset, len, .. } => {
                (Kind::Other, "block status", *offset, *len)
            }
        };
        Request { kind, name, offset, bytes, began: now, sampled_at: now, waited: Vec::new() }
    }

    fn describe(&self, now: Instant, end: Option<Instant>) -> SlowRequest {
        let waited =
            self.waited.iter().map(|(wait, time)| Waited { what: wait.to_string(), ms: time.as_millis() as u64 });
        SlowRequest {
            op: self.name.to_owned(),
            offset: self.offset,
            bytes: self.bytes,
            took_ms: end.unwrap_or(now).saturating_duration_since(self.began).as_millis() as u64,
            ended_seconds_ago: end.map(|end| now.saturating_duration_since(end).as_secs()),
            waited: waited.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::OsdId;

    fn read(offset: u64) -> BlockOp {
        BlockOp::Read { offset, len: 4096 }
    }

    fn clock() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |ms| start + Duration::from_millis(ms)
    }

    #[test]
    fn rates_and_latencies_cover_recent_requests_and_totals_cover_all() {
        let at = clock();
        let mut ledger = Ledger::new(at(0));
        for n in 0..100 {
            let key = ledger.begin(at(n * 40), &read(0), n);
            assert_eq!(ledger.end(at(n * 40 + if n < 98 { 1 } else { 30 }), key, n % 2 == 0), n);
        }
        let client = ledger.report(at(5000), Who::default());
        assert_eq!((client.read.iops, client.read.bytes_per_second), (20.0, 10 * 4096), "what failed moved no bytes");
        let latency = client.read.latency_us.expect("there were some");
        assert!(latency.p50.abs_diff(1000) < 50 && latency.p99.abs_diff(30_000) < 1000, "{latency:?}");
        assert_eq!((client.write, client.slow), (Traffic::default(), vec![]));
        assert_eq!(ledger.report(at(10_000), Who::default()).read.iops, 10.0);
        let later = ledger.report(at(12_000), Who::default());
        assert_eq!((later.read, later.window_ms, later.requests, later.errors), (Traffic::default(), 7000, 100, 50));
    }

    #[test]
    fn a_slow_request_is_reported_with_its_waits_in_flight_and_for_a_while_after() {
        let at = clock();
        let mut ledger = Ledger::new(at(0));
        let key = ledger.begin(at(0), &read(8192), ());
        assert!(!ledger.has_older_than(at(49), SLOW / 2) && ledger.has_older_than(at(50), SLOW / 2));
        for (ms, wait) in [(50, Wait::Limit), (100, Wait::Osd(OsdId(2))), (170, Wait::Osd(OsdId(2)))] {
            ledger.waits(at(ms), key, wait);
        }
        let waited = vec![Waited { what: "QoS limit".into(), ms: 50 }, Waited { what: "osd.2".into(), ms: 120 }];
        let expected =
            SlowRequest { op: "read".into(), offset: 8192, bytes: 4096, took_ms: 180, ended_seconds_ago: None, waited };
        assert_eq!(ledger.report(at(180), Who::default()).slow, std::slice::from_ref(&expected));
        ledger.end(at(200), key, true);
        let expected = SlowRequest { took_ms: 200, ended_seconds_ago: Some(3), ..expected };
        assert_eq!(ledger.report(at(3200), Who::default()).slow, [expected]);
        let later = ledger.report(at(601_000), Who::default());
        assert_eq!((later.slow, later.slow_requests), (vec![], 1));
    }

    #[test]
    fn a_report_lists_the_oldest_slow_requests_in_flight_and_the_latest_completed() {
        let at = clock();
        let mut ledger = Ledger::new(at(0));
        let keys: Vec<u64> = (0..20).map(|n| ledger.begin(at(n), &read(n), ())).collect();
        (0..50).for_each(|osd| ledger.waits(at(100 + u64::from(osd)), keys[10], Wait::Osd(OsdId(osd))));
        keys[..10].iter().for_each(|key| ledger.end(at(500), *key, true));
        let client = ledger.report(at(500), Who::default());
        assert_eq!(client.slow.iter().map(|slow| slow.offset).collect::<Vec<_>>(), [10, 11, 12, 13, 9, 8, 7, 6]);
        let waited: Vec<&str> = client.slow[0].waited.iter().map(|waited| waited.what.as_str()).collect();
        assert_eq!((waited.len(), waited[0], waited[WAITS_MAX - 1]), (WAITS_MAX, "osd.0", "osd.49"));
    }
}
