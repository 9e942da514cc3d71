//! Meters the requests of each client of a gateway, for all protocols, and reports the figures to the metadata service.
//! The design is explained in docs/internals/gateway.md#meters.

mod ledger;
mod totals;

pub use totals::{Totals, Transfers};

use crate::report::{Report, SLOW_MS, Who};
use ashlar_types::control::ControlRequest;
use ashlar_types::{BlockDevice, BlockError, BlockReply, BlockRequest, Completions, DeviceInfo, Wait};
use ashlar_wire_control::ControlClient;
use ledger::Ledger;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const REPORT_PERIOD: Duration = Duration::from_secs(1);
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The sampling interval, and the age at which a request is sampled. So every slow request is sampled at least once.
const SAMPLE_PERIOD: Duration = Duration::from_millis(SLOW_MS * 2 / 5);
/// A sample visits every request, on a thread that serves guests. Above this many requests, the interval grows.
const SAMPLED_PER_PERIOD: usize = 4096;
const PERIODS_MAX: usize = 25;

/// A shared handle to the list of clients. A client is listed until it has disconnected and its last request has
/// completed.
#[derive(Clone, Default)]
pub struct Clients {
    accounts: Accounts,
    /// The clients that may have requests in flight. Sampling skips the idle ones, of which there may be thousands.
    busy: Accounts,
    /// Signals that a client was added to `busy`. While that is empty, sampling does not wake the gateway.
    got_busy: Arc<Notify>,
    /// The last counts of clients that have gone, until the metrics take them.
    departed: Arc<Mutex<BTreeMap<String, Activity>>>,
}

type Accounts = Arc<Mutex<Vec<Weak<Account>>>>;

/// The requests of all clients of one export.
#[derive(Default)]
pub struct Activity {
    pub completed: Totals,
    pub in_flight: usize,
}

/// Measures the requests of one client.
pub struct Meter {
    account: Arc<Account>,
    /// `account`, as the trait object that devices take.
    completions: Arc<dyn Completions>,
    clients: Clients,
}

struct Account {
    who: Who,
    state: Mutex<State>,
    departed: Arc<Mutex<BTreeMap<String, Activity>>>,
}

struct State {
    ledger: Ledger<(u64, Arc<dyn Completions>)>,
    /// The device that received the last request.
    device: Option<Weak<dyn BlockDevice>>,
    /// Whether the client is in [`Clients::busy`].
    is_busy: bool,
}

struct Metered {
    device: Arc<dyn BlockDevice>,
    meter: Meter,
}

impl Clients {
    pub fn meter(&self, who: Who) -> Meter {
        let state = Mutex::new(State { ledger: Ledger::new(Instant::now()), device: None, is_busy: false });
        let account = Arc::new(Account { who, state, departed: self.departed.clone() });
        lock(&self.accounts).push(Arc::downgrade(&account));
        Meter { completions: account.clone(), account, clients: self.clone() }
    }

    /// Wraps a device in a meter, for a client that uses the same device for as long as it is connected.
    pub fn metered(&self, who: Who, device: Arc<dyn BlockDevice>) -> Arc<dyn BlockDevice> {
        Arc::new(Metered { device, meter: self.meter(who) })
    }

    /// Samples and reports until the future is dropped.
    pub async fn work(&self, control: &ControlClient, gateway: &str) {
        tokio::join!(self.sample(), self.report(control, gateway));
    }

    /// Sums, by export, the range lengths of the in-flight requests that began no later than `then`.
    pub fn backlogs(&self, then: Instant) -> BTreeMap<String, u64> {
        let mut backlogs = BTreeMap::<String, u64>::new();
        for account in self.all() {
            if let Some(bytes) = lock(&account.state).ledger.backlog(then) {
                let sum = backlogs.entry(account.who.export.clone()).or_default();
                *sum = sum.saturating_add(bytes);
            }
        }
        backlogs
    }

    /// Takes the activity since the previous call, by export. Idle exports are left out.
    pub fn take_activity(&self) -> BTreeMap<String, Activity> {
        let mut exports = std::mem::take(&mut *lock(&self.departed));
        self.all().iter().for_each(|account| account.move_activity_to(&mut exports));
        exports
    }

    pub fn count_by_protocol(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        self.all().iter().for_each(|account| *counts.entry(account.who.protocol.clone()).or_default() += 1);
        counts
    }

    fn all(&self) -> Vec<Arc<Account>> {
        let mut accounts = lock(&self.accounts);
        accounts.retain(|account| account.strong_count() > 0);
        accounts.iter().filter_map(Weak::upgrade).collect()
    }

    async fn sample(&self) {
        let mut pause = SAMPLE_PERIOD;
        loop {
            while lock(&self.busy).is_empty() {
                self.got_busy.notified().await;
            }
            tokio::time::sleep(pause).await;
            pause = self.sample_at(Instant::now());
        }
    }

    /// Takes one sample, and returns the time until the next.
    fn sample_at(&self, now: Instant) -> Duration {
        let (mut busy, mut requests) = (std::mem::take(&mut *lock(&self.busy)), 0);
        busy.retain(|account| {
            let Some(account) = account.upgrade() else { return false };
            let mut state = lock(&account.state);
            let is_busy = !state.ledger.is_idle();
            state.is_busy = is_busy;
            requests += state.ledger.in_flight_count();
            let device = state.device.clone().filter(|_| state.ledger.has_older_than(now, SAMPLE_PERIOD));
            // Unlock first, because the device may call back at once.
            drop(state);
            device.and_then(|device| device.upgrade()).inspect(|device| device.tell_waits());
            is_busy
        });
        lock(&self.busy).append(&mut busy);
        SAMPLE_PERIOD * requests.div_ceil(SAMPLED_PER_PERIOD).clamp(1, PERIODS_MAX) as u32
    }

    async fn report(&self, control: &ControlClient, gateway: &str) {
        loop {
            let now = Instant::now();
            let clients =
                self.all().into_iter().map(|account| lock(&account.state).ledger.report(now, account.who.clone()));
            let request = ControlRequest::ClientsReport {
                gateway: gateway.to_owned(),
                report: Report::encode(clients.collect()),
            };
            if let Err(error) = control.request_within(request, REPORT_TIMEOUT).await {
                tracing::debug!(%error, "cannot send the client report to the metadata service");
            }
            tokio::time::sleep(REPORT_PERIOD).await;
        }
    }
}

impl Meter {
    /// Enters a request in the ledger, and submits it with the ledger's tag.
    fn forward(&self, device: &Arc<dyn BlockDevice>, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let mut state = lock(&self.account.state);
        if !state.device.as_ref().is_some_and(|known| std::ptr::addr_eq(known.as_ptr(), Arc::as_ptr(device))) {
            state.device = Some(Arc::downgrade(device));
        }
        let tag = state.ledger.begin(Instant::now(), &request.op, (request.tag, completions.clone()));
        let was_busy = std::mem::replace(&mut state.is_busy, true);
        drop(state);
        if !was_busy {
            lock(&self.clients.busy).push(Arc::downgrade(&self.account));
            self.clients.got_busy.notify_one();
        }
        device.submit(BlockRequest { tag, op: request.op }, &self.completions);
    }
}

impl ashlar_driver_iscsi::Tap for Meter {
    fn submit(&self, device: &Arc<dyn BlockDevice>, request: BlockRequest, completions: &Arc<dyn Completions>) {
        self.forward(device, request, completions);
    }
}

impl ashlar_driver_nvme::Tap for Meter {
    fn submit(&self, device: &Arc<dyn BlockDevice>, request: BlockRequest, completions: &Arc<dyn Completions>) {
        self.forward(device, request, completions);
    }
}

impl BlockDevice for Metered {
    fn info(&self) -> DeviceInfo {
        self.device.info()
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        self.meter.forward(&self.device, request, completions);
    }
}

impl Account {
    fn move_activity_to(&self, exports: &mut BTreeMap<String, Activity>) {
        let ledger = &mut lock(&self.state).ledger;
        let completed = ledger.take_totals();
        if completed.is_some() || !ledger.is_idle() {
            let activity = exports.entry(self.who.export.clone()).or_default();
            activity.completed.merge(&completed.unwrap_or_default());
            activity.in_flight += ledger.in_flight_count();
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.move_activity_to(&mut lock(&self.departed));
    }
}

impl Completions for Account {
    fn complete(&self, key: u64, result: Result<BlockReply, BlockError>) {
        // A miscompare is a valid result of compare-and-write, so it does not count as an error.
        let succeeded = matches!(result, Ok(_) | Err(BlockError::Differs { .. }));
        let (tag, completions) = lock(&self.state).ledger.end(Instant::now(), key, succeeded);
        completions.complete(tag, result);
    }

    fn waits(&self, key: u64, wait: Wait) {
        lock(&self.state).ledger.waits(Instant::now(), key, wait);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::BlockOp;

    /// A device that stores its requests without completing them.
    #[derive(Default)]
    struct StalledDevice(Mutex<Vec<(u64, Arc<dyn Completions>)>>);

    impl BlockDevice for StalledDevice {
        fn info(&self) -> DeviceInfo {
            DeviceInfo { size: 0, sector_size: Default::default(), read_only: true, description: String::new() }
        }

        fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
            lock(&self.0).push((request.tag, completions.clone()));
        }
    }

    impl Completions for StalledDevice {
        fn complete(&self, _: u64, _: Result<BlockReply, BlockError>) {}
    }

    #[test]
    fn very_many_requests_are_sampled_more_rarely() {
        let (clients, stalled) = (Clients::default(), Arc::new(StalledDevice::default()));
        let device = clients.metered(Who::default(), stalled.clone());
        let completions: Arc<dyn Completions> = stalled;
        let pauses = [0, SAMPLED_PER_PERIOD, 1, PERIODS_MAX * SAMPLED_PER_PERIOD].map(|more| {
            (0..more).for_each(|_| device.submit(BlockRequest { tag: 0, op: BlockOp::Flush }, &completions));
            clients.sample_at(Instant::now()).as_millis()
        });
        assert_eq!(pauses, [40, 40, 80, 1000]);
    }

    #[test]
    fn only_clients_with_requests_in_flight_are_sampled() {
        let (clients, stalled) = (Clients::default(), Arc::new(StalledDevice::default()));
        let devices: Vec<_> = (0..3).map(|_| clients.metered(Who::default(), stalled.clone())).collect();
        let completions: Arc<dyn Completions> = stalled.clone();
        let sampled = || {
            clients.sample_at(Instant::now());
            lock(&clients.busy).len()
        };
        for _ in 0..2 {
            (0..2).for_each(|tag| devices[1].submit(BlockRequest { tag, op: BlockOp::Flush }, &completions));
            assert_eq!([sampled(), sampled()], [1, 1]);
            lock(&stalled.0).drain(..).for_each(|(tag, to)| to.complete(tag, Ok(BlockReply::Done)));
            assert_eq!(sampled(), 0);
        }
    }
}
