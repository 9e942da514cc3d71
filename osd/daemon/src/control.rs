//! The control thread: everything that is slow or rare. Registers the OSD, sends heartbeats, watches the view, carries the core's requests to
//! the metadata service, opens connections to other OSDs.
//! T1: a heartbeat leaves only if the data thread has shown life since the last one: a daemon whose data path hangs is not alive.
//! T2: nothing here blocks the data thread; what doesn't fit into a bounded queue is dropped, and the core asks again.
//! T3: the disk is only read until the metadata service has served a request. A cluster below level 7 serves none, so
//! the release that wrote the disk finds it unchanged if the upgrade is not finished.

mod starting;

use crate::error::OsdError;
use crate::metrics::OsdMetrics;
use crate::perf_outbox::PerfOutbox;
use crate::same_host;
use crate::shell::{DataPort, Shared, ToControl, ToData};
use crate::space_outbox::SpaceOutbox;
use ashlar_metrics::{Daemon, Monitor};
use ashlar_osd_core::SpaceUpdate;
use ashlar_trust::same_host::TrustedUsers;
use ashlar_types::control::{ControlError, ControlRequest, OsdHeartbeat, OsdReport};
use ashlar_types::hardware::Hardware;
use ashlar_types::history::{DiskEvidence, OsdProcess};
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, ClusterId, OsdId, Revision};
use ashlar_wire_control::{Backoff, ControlClient, ControlClientError, HEARTBEAT_PERIOD, Interest};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, mpsc, watch};

const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Unchanged statistics are sent again after this many periods, in case the leader has lost them unnoticed.
const UNCHANGED_REPORT_PERIODS: u32 = 30;
/// Between two attempts that are refused because of a rollback.
const ROLLBACK_RETRY: Duration = Duration::from_millis(500);
/// Signs of life of the data thread that may be late before an operator hears of it.
const MISSED_BEATS: u32 = 5;
/// How long the core's requests are tried; it asks again by itself.
const REQUEST_LIMIT: Duration = Duration::from_secs(3);
/// How long an orderly end waits for the metadata service to know of it.
const STOPPING_LIMIT: Duration = Duration::from_secs(2);
/// How long it waits for the view that follows from that.
const HANDOVER_LIMIT: Duration = Duration::from_millis(200);
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// Requests and connections under way.
const TASKS_MAX: usize = 256;

/// Tells a running daemon to end in order. Clones mean the same daemon.
#[derive(Clone, Debug)]
pub struct Shutdown {
    sender: Arc<watch::Sender<bool>>,
}

impl Default for Shutdown {
    fn default() -> Shutdown {
        Shutdown::new()
    }
}

impl Shutdown {
    pub fn new() -> Shutdown {
        Shutdown { sender: Arc::new(watch::Sender::new(false)) }
    }

    /// May be called from any thread, and more than once; not from within a signal handler.
    pub fn trigger(&self) {
        self.sender.send_replace(true);
    }
}

/// Who this process is, as the metadata service hears it.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub cluster: ClusterId,
    pub osd: OsdId,
    pub boot: BootId,
    pub address: String,
    pub host: String,
    /// Bytes.
    pub capacity: u64,
    pub hardware: Hardware,
    pub metrics_listen: Option<String>,
}

pub(crate) struct Control {
    identity: Identity,
    client: ControlClient,
    port: DataPort,
    shared: Arc<Shared>,
    metrics: Arc<OsdMetrics>,
    /// Processes whose connections broke.
    suspects: Mutex<BTreeMap<OsdId, BootId>>,
    suspected: Notify,
    registered: Notify,
    perf: Mutex<PerfOutbox>,
    space: Mutex<SpaceOutbox>,
    /// Set when the heartbeats reach a leader that may lack the last statistics.
    has_new_leader: AtomicBool,
    /// The refusal that was logged last.
    rollback: Mutex<String>,
    tasks: Arc<Semaphore>,
}

/// How the control thread ended.
enum Ending {
    Shutdown,
    DataThreadEnded,
    Refused(ControlError),
}

impl Control {
    pub(crate) fn new(
        identity: Identity,
        client: ControlClient,
        port: DataPort,
        shared: Arc<Shared>,
        metrics: OsdMetrics,
    ) -> Arc<Control> {
        let tasks = Arc::new(Semaphore::new(TASKS_MAX));
        Arc::new(Control {
            identity,
            client,
            port,
            shared,
            metrics: Arc::new(metrics),
            suspects: Mutex::default(),
            suspected: Notify::new(),
            registered: Notify::new(),
            perf: Mutex::default(),
            space: Mutex::default(),
            has_new_leader: AtomicBool::new(false),
            rollback: Mutex::default(),
            tasks,
        })
    }

    /// Runs until the daemon is to end, then sees to it that the data thread ends.
    pub(crate) fn run(self: Arc<Self>, inbox: mpsc::Receiver<ToControl>, shutdown: Shutdown) -> Result<(), OsdError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let result = match runtime {
            Ok(runtime) => runtime.block_on(self.clone().serve(inbox, shutdown)),
            Err(source) => Err(OsdError::System { what: "cannot start the control thread's runtime", source }),
        };
        self.port.send(ToData::Stop);
        result
    }

    async fn serve(self: Arc<Self>, mut inbox: mpsc::Receiver<ToControl>, shutdown: Shutdown) -> Result<(), OsdError> {
        tokio::spawn(self.client.clone().keep_renewed());
        let starting = tokio::spawn(self.clone().report_starting());
        // The watch begins after the registration: until then the metadata may be outdated, and be replaced.
        let (mut views, mut is_watching) = (mpsc::channel(1).1, false);
        let mut stop = shutdown.sender.subscribe();
        let mut alive = None;
        let mut monitor = None;
        let ending = loop {
            tokio::select! {
                message = inbox.recv() => match message {
                    Some(ToControl::Mounted { damaged, evidence }) => {
                        starting.abort();
                        if damaged {
                            tracing::warn!(
                                osd = self.identity.osd.0,
                                "the log is damaged: this OSD recovers from the other members of its placement groups"
                            );
                        }
                        alive = Some(tokio::spawn(self.clone().stay_registered(evidence)));
                    }
                    Some(message) => self.on_message(message),
                    None => break Ending::DataThreadEnded,
                },
                () = self.registered.notified(), if !is_watching => {
                    (views, is_watching) = (self.client.watching(Interest::Osd(self.identity.osd)).watch(Revision(0)), true);
                    tokio::spawn(self.clone().report_statistics());
                    monitor = Some(self.start_monitor().await);
                }
                Some(view) = views.recv() => {
                    self.port.send(ToData::View(Box::new(view)));
                }
                refused = ended(&mut alive) => break Ending::Refused(refused),
                _ = stop.wait_for(|stop| *stop) => break Ending::Shutdown,
            }
        };
        let mut is_clean = false;
        if let Some(heartbeats) = alive.filter(|_| !matches!(ending, Ending::Refused(_))) {
            heartbeats.abort();
            is_clean = self.say_goodbye().await && matches!(ending, Ending::Shutdown);
            if is_clean {
                // Without it the successors wait for the leases to run out, which takes no longer.
                let _ = tokio::time::timeout(HANDOVER_LIMIT, self.hand_over(&mut views)).await;
                let _ = tokio::time::timeout(HANDOVER_LIMIT, self.report_last_mark(&mut inbox)).await;
            }
        }
        match monitor {
            // An OSD that fails says goodbye too, so only this report tells a clean stop from a crash.
            Some(monitor) if is_clean => monitor.stop().await,
            // The error that has ended the OSD may be newer than its last report.
            Some(monitor) if self.metrics.media().total() > 0 => monitor.fail().await,
            _ => {}
        }
        match ending {
            Ending::Shutdown | Ending::DataThreadEnded => Ok(()),
            Ending::Refused(source) => Err(OsdError::Refused { osd: self.identity.osd, source }),
        }
    }

    async fn start_monitor(&self) -> Monitor {
        let Identity { osd, address, host, metrics_listen: listen, .. } = self.identity.clone();
        let daemon =
            Daemon { id: osd.into(), host, address, listen, control: self.client.clone(), follows_clean_stop: false };
        Monitor::start(daemon, self.metrics.clone()).await
    }

    /// Runs until the runtime ends.
    async fn report_statistics(self: Arc<Self>) {
        let (osd, mut accepted, mut periods) = (self.identity.osd, None, 0);
        loop {
            let newest = self.space().fragmentation();
            let Some(fragmentation) = newest else {
                tokio::time::sleep(HEARTBEAT_PERIOD).await;
                continue;
            };
            let mut report = Box::new(OsdReport::new(osd, fragmentation));
            report.cache = self.space().cache().map(|stats| self.metrics.cache_report(stats));
            report.hardware.clone_from(&self.identity.hardware);
            periods = (periods + 1) % UNCHANGED_REPORT_PERIODS;
            if self.has_new_leader.swap(false, Ordering::Relaxed) || periods == 0 || accepted.as_ref() != Some(&report)
            {
                let sent = self.client.request_within(ControlRequest::OsdReport(report.clone()), REPORT_TIMEOUT).await;
                if let Err(error) = &sent {
                    tracing::debug!(osd = osd.0, %error, "cannot report statistics to the metadata service");
                }
                accepted = sent.is_ok().then_some(report);
            }
            tokio::time::sleep(self.client.report_period()).await;
        }
    }

    fn on_message(self: &Arc<Self>, message: ToControl) {
        match message {
            ToControl::Mounted { .. } => unreachable!("handled by serve"),
            ToControl::Request(id, request) => self.spawn(self.clone().ask(id, request)),
            ToControl::Connect { osd, boot, serial, address } => {
                self.spawn(self.clone().connect(osd, boot, serial, address));
            }
            ToControl::Suspect(osd, boot) => {
                self.suspects().insert(osd, boot);
                self.suspected.notify_one();
            }
            ToControl::Trust(osd) => {
                self.suspects().remove(&osd);
            }
            ToControl::Perf(news) => {
                self.metrics.update(&news);
                self.perf().add(news);
            }
            ToControl::Space(news) => self.space().add(*news),
        }
    }

    fn suspects(&self) -> std::sync::MutexGuard<'_, BTreeMap<OsdId, BootId>> {
        // A map is never left half changed.
        self.suspects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn perf(&self) -> std::sync::MutexGuard<'_, PerfOutbox> {
        // As with the map of suspects.
        self.perf.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn space(&self) -> std::sync::MutexGuard<'_, SpaceOutbox> {
        // As with the map of suspects.
        self.space.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a task; drops it where too many run (T2).
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        match self.tasks.clone().try_acquire_owned() {
            Ok(permit) => {
                tokio::spawn(async move {
                    task.await;
                    drop(permit);
                });
            }
            Err(_) => {
                self.shared.counters.control_dropped_total.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    async fn ask(self: Arc<Self>, id: u64, request: ControlRequest) {
        let answer = match self.client.request_within(request, REQUEST_LIMIT).await {
            Ok(reply) => Ok(reply),
            Err(ControlClientError::Refused(error)) => Err(error),
            Err(error) => {
                tracing::debug!(osd = self.identity.osd.0, %error, "a request to the metadata service failed");
                return;
            }
        };
        self.port.send(ToData::ControlResult(id, answer));
    }

    async fn connect(self: Arc<Self>, osd: OsdId, boot: BootId, serial: u64, address: String) {
        let name = same_host::name(self.identity.cluster, osd, boot);
        let users = TrustedUsers::of(self.client.credentials());
        let result = match tokio::time::timeout(CONNECT_LIMIT, connect_to(&name, &address, users)).await {
            Ok(result) => result,
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        };
        self.port.send(ToData::Connected { osd, serial, result });
    }

    /// Registers, then sends heartbeats, and registers again where the metadata service asks for it. Ends when it is refused for good.
    async fn stay_registered(self: Arc<Self>, mut disk: Box<DiskEvidence>) -> ControlError {
        loop {
            if let Err(refused) = self.register(disk.clone()).await {
                return refused;
            }
            self.registered.notify_one();
            self.send_heartbeats().await;
            // Metadata that has forgotten this process must be compared with what the disk holds by now.
            disk.mark = disk.mark.max(self.space().mark());
        }
    }

    async fn register(&self, disk: Box<DiskEvidence>) -> Result<(), ControlError> {
        let Identity { osd, boot, address, host, capacity, hardware, .. } = self.identity.clone();
        let process = Box::new(OsdProcess { osd, boot, address, host, capacity });
        let request = ControlRequest::OsdStart { process, disk, hardware: Some(Box::new(hardware)) };
        let (mut logged, mut backoff) = (String::new(), Backoff::default());
        loop {
            match self.client.request(request.clone()).await {
                Ok(_) => {
                    tracing::info!(osd = osd.0, %boot, "registered with the metadata service");
                    self.port.send(ToData::MayWrite);
                    return Ok(());
                }
                Err(ControlClientError::Refused(
                    error @ (ControlError::Invalid(_) | ControlError::NotFound { .. }),
                )) => {
                    return Err(error);
                }
                Err(ControlClientError::Denied { reason }) => return Err(ControlError::Invalid(reason)),
                Err(ControlClientError::Rollback(why)) => self.on_rollback(why).await,
                Err(error) if error.to_string() != logged => {
                    tracing::warn!(osd = osd.0, %error, "cannot register with the metadata service yet");
                    logged = error.to_string();
                }
                Err(_) => {}
            }
            tokio::time::sleep(HEARTBEAT_PERIOD.max(backoff.pause())).await;
        }
    }

    /// Until the metadata service says that it doesn't know this process.
    async fn send_heartbeats(&self) {
        let mut stream = self.client.heartbeats();
        let mut beat = self.shared.alive.load(Ordering::Acquire) + 1;
        self.port.send(ToData::Beat(beat));
        let mut missed = 0;
        loop {
            tokio::select! {
                () = stream.due(), if missed == 0 => {}
                () = tokio::time::sleep(HEARTBEAT_PERIOD), if missed > 0 => {}
                () = self.suspected.notified() => {}
            }
            if self.shared.alive.load(Ordering::Acquire) < beat {
                missed += 1;
                if missed == MISSED_BEATS {
                    tracing::warn!(osd = self.identity.osd.0, "the data thread is busy or hung; no heartbeat is sent");
                }
                continue;
            }
            missed = 0;
            beat += 1;
            self.port.send(ToData::Beat(beat));
            if !self.send_heartbeat(&mut stream).await {
                return;
            }
        }
    }

    /// False if this process isn't the registered one.
    async fn send_heartbeat(&self, stream: &mut ashlar_wire_control::HeartbeatStream) -> bool {
        let Identity { osd, boot, .. } = self.identity;
        let mut heartbeat = |lacks_earlier: bool| {
            if lacks_earlier {
                self.perf().send_all();
                self.space().send_all();
                self.has_new_leader.store(true, Ordering::Relaxed);
            }
            let suspects = self.suspects().iter().map(|(osd, boot)| (*osd, *boot)).collect();
            let (SpaceUpdate { view, usage, layers, .. }, perf) = (self.space().take(), self.perf().take());
            OsdHeartbeat { osd, boot, suspects, usage: Box::new(usage), view, layers, perf }
        };
        match stream.send(&mut heartbeat).await {
            Err(ControlClientError::Refused(ControlError::Invalid(_) | ControlError::NotFound { .. })) => false,
            // Registering connects anew, and says why if that fails too.
            Err(ControlClientError::Denied { .. } | ControlClientError::Untrusted { .. }) => false,
            Err(ControlClientError::Rollback(why)) => {
                self.on_rollback(why).await;
                true
            }
            Err(error) => {
                tracing::debug!(osd = osd.0, %error, "cannot send a heartbeat");
                true
            }
            Ok(_) => true,
        }
    }

    /// The OSD keeps asking, so that `health` can name the cause and all goes on once the right state is back.
    async fn on_rollback(&self, why: String) {
        let logged = std::mem::replace(&mut *self.rollback.lock().unwrap_or_else(PoisonError::into_inner), why.clone());
        if logged != why {
            tracing::error!(osd = self.identity.osd.0, "{why}");
        }
        tokio::time::sleep(ROLLBACK_RETRY).await;
    }

    /// R15: after an orderly stop, the metadata service knows of every write that this disk has taken.
    async fn report_last_mark(&self, inbox: &mut mpsc::Receiver<ToControl>) {
        // The heartbeats may have left one beat under way.
        let beat = self.shared.alive.load(Ordering::Acquire) + 2;
        self.port.send(ToData::Beat(beat));
        while self.shared.alive.load(Ordering::Acquire) < beat {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        while let Ok(message) = inbox.try_recv() {
            if let ToControl::Space(news) = message {
                self.space().add(*news);
            }
        }
        self.suspects().clear();
        self.send_heartbeat(&mut self.client.heartbeats()).await;
    }

    /// Tells the metadata service that this process ends, so that nobody waits for its silence. Returns whether it knows.
    async fn say_goodbye(&self) -> bool {
        let Identity { osd, boot, .. } = self.identity;
        let request = ControlRequest::OsdStopping { osd, boot };
        let told = self.client.request_within(request, STOPPING_LIMIT).await;
        match &told {
            Ok(_) => tracing::info!(osd = osd.0, %boot, "stopping the OSD"),
            Err(error) => tracing::info!(osd = osd.0, %boot, %error, "stopping; could not notify the metadata service"),
        }
        told.is_ok()
    }

    /// Shows the core the view in which others lead its PGs, so that it gives its leases back and sends its clients on.
    async fn hand_over(&self, views: &mut mpsc::Receiver<ClusterView>) {
        while let Some(view) = views.recv().await {
            let is_down = view.osds.get(&self.identity.osd).is_some_and(|info| !info.up);
            if !self.port.send(ToData::View(Box::new(view))) || is_down {
                return;
            }
        }
    }
}

/// Waits for the task that keeps the OSD registered, if it runs.
async fn ended(alive: &mut Option<tokio::task::JoinHandle<ControlError>>) -> ControlError {
    match alive {
        // Aborted only with the runtime; a panic ends the process.
        Some(task) => task.await.unwrap_or(ControlError::Undecided),
        None => std::future::pending().await,
    }
}

async fn connect_to(name: &str, address: &str, users: TrustedUsers) -> io::Result<OwnedFd> {
    let socket: OwnedFd = match same_host::connect(name, users).await {
        Ok(stream) => stream.into_std()?.into(),
        Err(_) => tokio::net::TcpStream::connect(address).await?.into_std()?.into(),
    };
    // io_uring waits by itself; on a non-blocking socket it would answer EAGAIN instead.
    rustix::io::ioctl_fionbio(&socket, false)?;
    Ok(socket)
}
