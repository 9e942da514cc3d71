//! The open volumes and snapshots of one gateway process, by name. Connections to a volume share its session. The
//! session closes some time after its last connection, and continues with unused op numbers when it is reopened.
//!
//! G1: at most one session of a volume is open.
//! G2: the op numbers of a session id never restart from the beginning (R10).

mod monitors;
mod questions;
mod succession;

pub use monitors::VolumeMonitor;
pub use succession::ClosedSession;

use super::base::Bases;
use super::cluster::{Cluster, wrong_answer};
use super::control::Control;
use super::keys::Granted;
use super::threads::{IoThreads, Placement};
use super::volume::{Holder, OpenError, Volume, request_grant};
use super::worker::Worker;
use crate::core::{ClientLimits, SessionProgress};
use ashlar_types::control::{AttachmentInfo, ControlReply, ControlRequest};
use ashlar_types::export::{ExportPolicy, Terms};
use ashlar_types::{BlockDevice, BlockRequest, BootId, Completions, DeviceInfo, DiskName, SessionId, StableId};
use ashlar_wire_control::ControlClientError;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;

/// Volumes that are opened for the first time at once. Each may start a barrier over all PGs of its pool, and after a
/// crash or an upgrade all volumes come together.
const FIRST_OPENS_MAX: usize = 16;
/// After this time an open no longer counts, so that an unavailable pool does not hold up the volumes of others.
const FIRST_OPEN_TURN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayOptions {
    /// How long a volume stays open without connections. Default 10 s.
    pub close_after: Duration,
    /// How long closing a volume waits for requests in flight. Default 5 s.
    pub close_patience: Duration,
    /// How long an open waits for a takeover. Default 20 s, which fits into the handshake of a front end. The time
    /// begins again while a long queue of barriers shrinks.
    pub open_patience: Duration,
    /// How long the open of a volume that is already open waits for the metadata service, before it also asks an OSD.
    /// Default 1 s.
    pub renew_patience: Duration,
    /// The size of the cache for the frozen layers of linked clones' parents, shared by all volumes. Default 256 MiB.
    pub base_cache_bytes: u64,
    /// The most jobs that the process runs at a time. Default 2; 0 leaves them to other gateways.
    pub jobs_max: usize,
    pub limits: ClientLimits,
}

impl Default for GatewayOptions {
    fn default() -> GatewayOptions {
        GatewayOptions {
            close_after: Duration::from_secs(10),
            close_patience: Duration::from_secs(5),
            open_patience: Duration::from_secs(20),
            renew_patience: Duration::from_secs(1),
            base_cache_bytes: 256 << 20,
            jobs_max: 2,
            limits: ClientLimits::default(),
        }
    }
}

/// A handle; clones are the same gateway.
#[derive(Clone)]
pub struct Gateway {
    inner: Arc<Inner>,
}

struct Inner {
    cluster: Cluster,
    bases: Arc<Bases>,
    holder: Holder,
    options: GatewayOptions,
    slots: Mutex<BTreeMap<DiskName, Arc<Slot>>>,
    threads: Option<IoThreads>,
    shutting_down: AtomicBool,
    first_opens: Semaphore,
    unfinished_shrinks: AtomicUsize,
    /// Wakes the task in terms.rs when a volume was opened with an outdated policy revision.
    opened: Arc<Notify>,
}

/// A handle that does not keep the gateway alive.
pub(super) struct WeakGateway(Weak<Inner>);

impl WeakGateway {
    pub(super) fn upgrade(&self) -> Option<Gateway> {
        self.0.upgrade().map(|inner| Gateway { inner })
    }
}

/// The entry for one volume. It outlives the session if it records that session's progress.
#[derive(Default)]
struct Slot {
    /// Locked while the volume is being opened or closed (G1).
    changing: tokio::sync::Mutex<()>,
    state: Mutex<SlotState>,
}

#[derive(Default)]
struct SlotState {
    volume: Option<Arc<Volume>>,
    /// Held until `volume` is closed.
    placement: Option<Arc<Placement>>,
    /// Connections to `volume`.
    users: usize,
    /// Counts how often the last user has left, so that a stale idle timer does not close the volume.
    idle_count: u64,
    /// The last session that was closed, and the numbers that it had reached (G2).
    last_session: Option<(SessionId, SessionProgress)>,
    /// Whether that session was closed with requests in flight.
    is_cut_off: bool,
}

impl SlotState {
    fn is_empty(&self) -> bool {
        self.volume.is_none() && self.last_session.is_none() && !self.is_cut_off
    }
}

impl Slot {
    fn lock(&self) -> MutexGuard<'_, SlotState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Gateway {
    /// Connects to the cluster. `id` names the gateway. `boot` identifies this process, and is chosen at random when
    /// the process starts. With `threads`, volumes run on them instead of the runtime that opens them.
    pub async fn connect(
        control: Arc<dyn Control>,
        id: String,
        boot: BootId,
        options: GatewayOptions,
        threads: Option<IoThreads>,
    ) -> Result<Gateway, ControlClientError> {
        let cluster = Cluster::connect(control).await?;
        let (slots, shutting_down) = (Mutex::new(BTreeMap::new()), AtomicBool::new(false));
        let holder = Holder { gateway: id, boot };
        let bases = Arc::new(Bases::new(cluster.clone(), options.limits, options.base_cache_bytes));
        let (revisions, opened) = (cluster.terms_revision(), Arc::new(Notify::new()));
        let inner = Arc::new(Inner {
            cluster,
            bases,
            holder,
            options,
            slots,
            threads,
            shutting_down,
            first_opens: Semaphore::new(FIRST_OPENS_MAX),
            unfinished_shrinks: AtomicUsize::new(0),
            opened: opened.clone(),
        });
        tokio::spawn(super::terms::follow(WeakGateway(Arc::downgrade(&inner)), revisions, opened));
        Ok(Gateway { inner })
    }

    /// Runs the cluster's jobs until the future is dropped.
    pub async fn work(&self) {
        let Inner { cluster, holder, options, .. } = &*self.inner;
        Worker::new(cluster.clone(), holder.clone(), self.clone(), options.limits).run(options.jobs_max).await;
    }

    pub fn cluster(&self) -> &Cluster {
        &self.inner.cluster
    }

    /// Where a volume runs, or will run once it is opened.
    pub fn place(&self, name: &DiskName) -> Arc<Placement> {
        self.inner.threads.as_ref().map_or_else(Placement::on_current_runtime, |threads| threads.place(name))
    }

    pub(super) fn open_volumes(&self) -> Vec<Arc<Volume>> {
        self.inner.slots().values().filter_map(|slot| slot.lock().volume.clone()).collect()
    }

    /// The last known export policy, if the volume has a session here that is not known to be fenced. The session need
    /// not have connections.
    pub fn policy_if_open(&self, name: &DiskName) -> Option<ExportPolicy> {
        let volume = self.inner.slots().get(name)?.lock().volume.clone()?;
        (!volume.is_fenced()).then(|| volume.terms().borrow().policy.clone())
    }

    /// The attachments that this gateway may serve.
    pub async fn list(&self) -> Result<Vec<AttachmentInfo>, ControlClientError> {
        let request = ControlRequest::AttachmentList { gateway: Some(self.inner.holder.gateway.clone()) };
        match self.inner.cluster.control().request(request).await? {
            ControlReply::Attachments(attachments) => Ok(attachments),
            _ => Err(wrong_answer("attachments")),
        }
    }

    /// Opens `VOLUME` or `VOLUME@SNAPSHOT` for one connection, until the result is dropped. Every call queries the
    /// metadata service, so that the size is current and a removed attachment is not served. While that service is
    /// unreachable, a volume that is already open remains usable if an OSD confirms its session.
    pub async fn open(&self, name: &str) -> Result<Arc<OpenVolume>, OpenError> {
        let name: DiskName = name.parse()?;
        let slot = SlotGuard::new(&self.inner, &name);
        if let Some(open) = self.share_open(&slot.slot, &name).await {
            return Ok(open);
        }
        self.open_in(&slot.slot, name).await
    }

    /// Shares the open session, if the metadata service or an OSD confirms it. Callers do not wait for each other here,
    /// because all connections of a volume may reconnect at once while that service is unresponsive.
    async fn share_open(&self, slot: &Arc<Slot>, name: &DiskName) -> Option<Arc<OpenVolume>> {
        let volume = slot.lock().volume.clone()?;
        if volume.is_fenced() {
            return None;
        }
        let Inner { cluster, holder, options, .. } = &*self.inner;
        let mark = volume.size_mark();
        let by_metadata = async {
            match request_grant(cluster, name, holder, options.open_patience).await {
                Ok(Granted { grant, .. }) if grant.session == volume.session() => {
                    volume.resize(grant.size, mark);
                    volume.update_terms(*grant.terms);
                    true
                }
                Err(OpenError::Control { .. }) => std::future::pending().await,
                Ok(_) | Err(_) => false,
            }
        };
        // An idle session does not learn of a detach, and the name may have a new attachment by now.
        let by_osd = async {
            tokio::time::sleep(options.renew_patience).await;
            tokio::time::timeout(options.open_patience, volume.is_accepted()).await == Ok(true)
        };
        if !tokio::select! { is_current = by_metadata => is_current, is_current = by_osd => is_current } {
            return None;
        }
        let mut state = slot.lock();
        // The session may have been fenced or closed meanwhile, and another one opened.
        if volume.is_fenced() || !state.volume.as_ref().is_some_and(|open| Arc::ptr_eq(open, &volume)) {
            return None;
        }
        state.users += 1;
        drop(state);
        Some(Arc::new(OpenVolume { volume, slot: slot.clone(), options: *options }))
    }

    async fn open_in(&self, slot: &Arc<Slot>, name: DiskName) -> Result<Arc<OpenVolume>, OpenError> {
        let _changing = slot.changing.lock().await;
        if self.inner.shutting_down.load(Ordering::Acquire) {
            return Err(OpenError::ShuttingDown);
        }
        let open = slot.lock().volume.clone();
        let Inner { cluster, holder, options, .. } = &*self.inner;
        let mark = open.as_ref().map(|volume| volume.size_mark());
        let granted = request_grant(cluster, &name, holder, options.open_patience);
        let is_first = slot.lock().is_empty();
        let granted = if is_first { self.in_turn(granted).await? } else { granted.await };
        let grant = match (granted, open) {
            (Ok(Granted { grant, .. }), Some(volume)) if volume.session() == grant.session => {
                if volume.is_fenced() {
                    return Err(OpenError::Fenced { name });
                }
                mark.into_iter().for_each(|mark| volume.resize(grant.size, mark));
                volume.update_terms(*grant.terms);
                return Ok(self.share(slot, volume));
            }
            (Ok(granted), _) => granted,
            // The volume may have been attached again, so an outage is not reported as a fence.
            (Err(error @ OpenError::Control { .. }), _) => return Err(error),
            (Err(_), Some(volume)) if volume.is_fenced() => return Err(OpenError::Fenced { name }),
            (Err(error), _) => return Err(error),
        };
        let last_session = slot.lock().last_session.filter(|(session, _)| *session == grant.grant.session);
        let progress = last_session.map_or_else(SessionProgress::default, |(_, progress)| progress);
        let placement = self.place(&name);
        let volume = self.start(placement.runtime(), grant, progress).await?;
        volume.use_helpers(&placement.queue_runtimes()[1..]);
        let mut state = slot.lock();
        // Connections to an ended session keep it until they close. It has no work left.
        state.volume = Some(volume.clone());
        state.placement = Some(placement);
        state.users = 0;
        drop(state);
        if volume.terms().borrow().revision < cluster.view().terms_revision {
            self.inner.opened.notify_one();
        }
        Ok(self.share(slot, volume))
    }

    /// Runs a first open once few enough others are running.
    async fn in_turn<T>(&self, open: impl Future<Output = T>) -> Result<T, OpenError> {
        let permit = self.inner.first_opens.acquire().await.map_err(|_| OpenError::ShuttingDown)?;
        let mut open = std::pin::pin!(open);
        let quick = tokio::time::timeout(FIRST_OPEN_TURN, &mut open).await;
        drop(permit);
        Ok(match quick {
            Ok(result) => result,
            Err(_) => open.await,
        })
    }

    /// Starts the session on `runtime`, along with those of a clone's ancestors that are not open yet.
    async fn start(
        &self,
        runtime: &Handle,
        grant: Granted,
        progress: SessionProgress,
    ) -> Result<Arc<Volume>, OpenError> {
        let inner = self.inner.clone();
        let start =
            async move { Volume::start(&inner.cluster, grant, inner.options.limits, progress, &inner.bases).await };
        // A `JoinSet` aborts the task if the caller is cancelled.
        let mut task = JoinSet::new();
        task.spawn_on(start, runtime);
        task.join_next().await.and_then(Result::ok).ok_or(OpenError::ShuttingDown)?
    }

    /// Releases all throttled requests, so that the front ends of a process that is about to exit need not wait.
    pub fn lift_limits(&self) {
        self.open_volumes().iter().for_each(|volume| volume.lift_limits());
    }

    /// Closes all volumes, and refuses further opens.
    pub async fn shutdown(&self) {
        self.shutdown_within(self.inner.options.close_patience).await;
    }

    /// Like [`Gateway::shutdown`], but requests in flight fail after `timeout`. A write that fails this way may still
    /// take effect until its session is fenced.
    pub async fn shutdown_within(&self, timeout: Duration) {
        self.inner.shutting_down.store(true, Ordering::Release);
        self.inner.first_opens.close();
        let slots: Vec<Arc<Slot>> = self.inner.slots().values().cloned().collect();
        let closing: Vec<_> = slots.into_iter().map(|slot| tokio::spawn(close(slot, timeout, |_| true))).collect();
        for task in closing {
            // The task fails only if it was cancelled by the runtime's shutdown.
            let _ = task.await;
        }
    }

    fn share(&self, slot: &Arc<Slot>, volume: Arc<Volume>) -> Arc<OpenVolume> {
        slot.lock().users += 1;
        Arc::new(OpenVolume { volume, slot: slot.clone(), options: self.inner.options })
    }
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway").field("holder", &self.inner.holder).finish_non_exhaustive()
    }
}

impl Inner {
    fn slots(&self) -> MutexGuard<'_, BTreeMap<DiskName, Arc<Slot>>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Holds a slot during one open, which may be cancelled at any time. The last guard removes a slot that is still empty,
/// so that unknown names cannot fill the memory.
struct SlotGuard {
    inner: Arc<Inner>,
    name: DiskName,
    slot: Arc<Slot>,
}

impl SlotGuard {
    fn new(inner: &Arc<Inner>, name: &DiskName) -> SlotGuard {
        let slot = inner.slots().entry(name.clone()).or_default().clone();
        SlotGuard { inner: inner.clone(), name: name.clone(), slot }
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        let mut slots = self.inner.slots();
        // Drop the reference under the lock, so that the last of several concurrent guards sees only the map's.
        drop(std::mem::take(&mut self.slot));
        let is_unused = |slot: &Arc<Slot>| Arc::strong_count(slot) == 1 && slot.lock().is_empty();
        if slots.get(&self.name).is_some_and(is_unused) {
            slots.remove(&self.name);
        }
    }
}

/// Waits until no other task is opening or closing the slot's volume, and closes it if `should_close` still holds.
async fn close(slot: Arc<Slot>, timeout: Duration, should_close: impl Fn(&SlotState) -> bool) {
    let _changing = slot.changing.lock().await;
    let volume = {
        let mut state = slot.lock();
        if !should_close(&state) {
            return;
        }
        state.volume.take()
    };
    let Some(volume) = volume else { return };
    let progress = volume.close(timeout).await;
    if let Some(progress) = progress {
        slot.lock().last_session = Some((volume.session(), progress));
    }
    slot.lock().is_cut_off = progress.is_none() || volume.is_cut_off();
    drop(slot.lock().placement.take());
    // A handover closes all volumes while their guests wait.
    if !timeout.is_zero() {
        tracing::info!(volume = %volume.name(), "volume closed");
    }
}

/// A volume in use by one connection.
pub struct OpenVolume {
    volume: Arc<Volume>,
    slot: Arc<Slot>,
    options: GatewayOptions,
}

impl OpenVolume {
    pub(super) fn volume(&self) -> &Arc<Volume> {
        &self.volume
    }

    pub fn stable_id(&self) -> StableId {
        self.volume.stable_id()
    }

    pub fn name(&self) -> &DiskName {
        self.volume.name()
    }

    /// The size in bytes. This is cheap enough to ask for each request.
    pub fn size(&self) -> u64 {
        self.volume.size()
    }

    /// The runtime that serves the volume. Requests are cheapest when they are submitted there.
    pub fn runtime(&self) -> &Handle {
        self.volume.runtime()
    }

    /// The export policy that the metadata service reported at the open, or a newer one.
    pub fn policy(&self) -> ExportPolicy {
        self.terms().borrow().policy.clone()
    }

    /// Subscribes to the current export policy and QoS limits.
    pub fn terms(&self) -> watch::Receiver<Terms> {
        self.volume.terms()
    }

    /// Whether the attachment was lost; all requests fail then.
    pub fn is_fenced(&self) -> bool {
        self.volume.is_fenced()
    }
}

impl std::fmt::Debug for OpenVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenVolume").field("volume", &self.volume).finish_non_exhaustive()
    }
}

impl BlockDevice for OpenVolume {
    fn info(&self) -> DeviceInfo {
        self.volume.info()
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        self.volume.submit(request, completions);
    }

    fn tell_waits(&self) {
        self.volume.tell_waits();
    }
}

impl Drop for OpenVolume {
    fn drop(&mut self) {
        let mut state = self.slot.lock();
        if !state.volume.as_ref().is_some_and(|volume| Arc::ptr_eq(volume, &self.volume)) {
            return;
        }
        state.users -= 1;
        if state.users > 0 {
            return;
        }
        state.idle_count += 1;
        let idle_count = state.idle_count;
        drop(state);
        // Without a runtime the process is ending, and the volume with it.
        let Ok(runtime) = Handle::try_current() else { return };
        let (slot, options) = (self.slot.clone(), self.options);
        runtime.spawn(async move {
            tokio::time::sleep(options.close_after).await;
            close(slot, options.close_patience, |state| state.users == 0 && state.idle_count == idle_count).await;
        });
    }
}

#[cfg(test)]
mod tests;
