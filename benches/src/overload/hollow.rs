//! OSDs and gateways without a data path. Each has its own connections, and uses the daemons' own code for heartbeats,
//! reports and the view.

use super::PATIENCE;
use crate::error::BenchError;
use ashlar_metrics::{Daemon, Monitor, Page, Source};
use ashlar_types::control::{
    AttachmentInfo, ControlError, ControlReply, ControlRequest, IdleReport, OsdHeartbeat, OsdUsage, Pass, PassReport,
    PgChange, control_delay,
};
use ashlar_types::monitoring::{DaemonId, DaemonKind};
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{BootId, ClusterId, Epoch, LayerId, Level, OsdId, PgId, Revision};
use ashlar_wire_control::{ControlClient, ControlClientError, FromReply, Interest};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

const OSD_BYTES: u64 = 8 << 40;
pub(super) const FIRST_BOOT: BootId = BootId(u64::MAX);
/// A gateway opens this many volumes at a time.
const OPENS_MAX: usize = 16;
/// The pauses between its attempts to open one double within this range, with 1,200 OSDs.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(3), Duration::from_millis(634)];
/// As in a real OSD.
const LAYERS_PER_HEARTBEAT: usize = 2048;
/// An OSD repeats what the view still waits for after this time and two control delays.
const REPEAT_AFTER: Duration = Duration::from_millis(300);
/// An OSD asks for layers to watch after this time and eight control delays.
const POLL_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct Osd {
    id: OsdId,
    boot: BootId,
    control: ControlClient,
    state: Arc<Mutex<OsdState>>,
}

#[derive(Default)]
struct OsdState {
    view: Revision,
    /// With their blocks.
    layers: Vec<(LayerId, u64)>,
}

struct NoMetrics;

impl Source for NoMetrics {
    async fn collect(&self, _page: &mut Page) {}
}

impl Osd {
    /// Creates an OSD, which runs until the runtime ends. It needs [`Osd::follow_view`] too.
    pub(super) async fn start(control: ControlClient, host: String) -> Result<Osd, BenchError> {
        let (id, _): (OsdId, ClusterId) = control.call(ControlRequest::OsdCreate { host: host.clone() }).await?;
        Osd { id, boot: FIRST_BOOT, control, state: Arc::default() }.register(host).await
    }

    /// Starts the next process of an OSD whose runtime has ended.
    pub(super) async fn restart(self, control: ControlClient, host: String, boot: BootId) -> Result<Osd, BenchError> {
        self.state().view = Revision(0);
        Osd { control, boot, ..self }.register(host).await
    }

    async fn register(self, host: String) -> Result<Osd, BenchError> {
        let (osd, boot, capacity) = (self.id, self.boot, OSD_BYTES);
        // Nothing connects to this name, which cannot be resolved.
        let address = format!("{host}.invalid:{}", 10_000 + osd.0);
        let register =
            ControlRequest::OsdRegister { osd, boot, address: address.clone(), host: host.clone(), capacity };
        persist(&self.control, register).await?;
        tokio::spawn(report(self.control.clone(), osd.into(), host, address));
        tokio::spawn(self.clone().send_heartbeats());
        Ok(self)
    }

    pub(super) fn store(&self, layer: LayerId, blocks: u64) {
        self.state().layers.push((layer, blocks));
    }

    fn state(&self) -> MutexGuard<'_, OsdState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn send_heartbeats(self) {
        let (mut stream, mut told) = (self.control.heartbeats(), 0);
        let usage = OsdUsage { total: OSD_BYTES, free: OSD_BYTES, ..OsdUsage::default() };
        let mut heartbeat = |lacks_earlier: bool| {
            let (state, first) = (self.state(), if lacks_earlier { 0 } else { told });
            told = state.layers.len().min(first + LAYERS_PER_HEARTBEAT);
            let (layers, (suspects, perf)) = (state.layers[first..told].to_vec(), Default::default());
            OsdHeartbeat {
                osd: self.id,
                boot: self.boot,
                suspects,
                usage: Box::new(usage),
                view: state.view,
                layers,
                perf,
            }
        };
        loop {
            stream.due().await;
            // The leader's verdict on failures is what is measured.
            let _ = stream.send(&mut heartbeat).await;
        }
    }

    /// Passes barriers, finishes merges and lets members join, all at once. The cluster has `osds` OSDs.
    pub(super) async fn follow_view(self, osds: usize) {
        let delay = Duration::from_micros(control_delay(osds).as_micros());
        tokio::spawn(self.clone().poll_for_layers(POLL_AFTER + 8 * delay));
        let (mut views, mut led) = (self.control.watching(Interest::Osd(self.id)).watch(Revision(0)), BTreeMap::new());
        let (mut view, mut told, mut repeat_at) = (ClusterView::default(), BTreeSet::new(), Instant::now());
        loop {
            let next = if told.is_empty() { Ok(views.recv().await) } else { timeout_at(repeat_at, views.recv()).await };
            match next {
                Ok(Some(next)) => view = next,
                Ok(None) => return,
                Err(_) => told.clear(),
            }
            self.state().view = view.revision;
            for (pg, config) in std::mem::take(&mut view.pgs) {
                _ = if config.primary == Some(self.id) { led.insert(pg, config) } else { led.remove(&pg) };
            }
            for request in self.owed(&view, &led, &mut told) {
                repeat_at = Instant::now() + REPEAT_AFTER + 2 * delay;
                // It is repeated while the view waits for it.
                let _ = self.control.request(request).await;
            }
        }
    }

    /// The requests for the work that is not in `told`. Afterwards, `told` has all work that the view waits for.
    fn owed(
        &self,
        view: &ClusterView,
        led: &BTreeMap<PgId, PgConfig>,
        told: &mut BTreeSet<Work>,
    ) -> Vec<ControlRequest> {
        let before = std::mem::take(told);
        let mut is_new = |work: Work| told.insert(work) && !before.contains(&work);
        let mut own = |work: Work, id: u64, awaited: &[PgId]| {
            let pgs: Vec<PgId> = awaited.iter().copied().filter(|pg| led.contains_key(pg)).collect();
            (!pgs.is_empty() && is_new(work)).then_some((id, pgs))
        };
        let barriers = Pass::group(view.barriers.iter().filter_map(|it| own(Work::Barrier(it.id), it.id, &it.pgs)));
        let merges = Pass::group(view.merges.iter().filter_map(|it| own(Work::Merge(it.id), it.id, &it.pgs)));
        let report = Some(PassReport { barriers, merges }).filter(|report| *report != PassReport::default());
        let join = |config: &PgConfig| {
            let (pg, epoch, change) = (config.pg, config.epoch, PgChange::Add(config.joining().next()?));
            is_new(Work::Join(pg, epoch)).then_some(ControlRequest::PgChange { pg, epoch, from: self.id, change })
        };
        report.map(|it| ControlRequest::Passed(Box::new(it))).into_iter().chain(led.values().filter_map(join)).collect()
    }

    async fn poll_for_layers(self, period: Duration) {
        loop {
            let (stamp, pgs, written, unchecked) = Default::default();
            let report = IdleReport { osd: self.id, boot: self.boot, stamp, pgs, written, unchecked };
            let _ = self.control.request(ControlRequest::IdleReport(Box::new(report))).await;
            tokio::time::sleep(period).await;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Barrier(u64),
    Merge(u64),
    Join(PgId, Epoch),
}

/// Registers a gateway with the name of its host, which runs until the runtime ends.
pub(super) async fn start_gateway(
    control: ControlClient,
    host: String,
    boot: BootId,
    decoder: &Handle,
) -> Result<(), BenchError> {
    let (gateway, nbd_address, nbd_socket) = (host.clone(), format!("{host}.invalid:10809"), String::new());
    let id = DaemonId::new(DaemonKind::Gateway, &host);
    tokio::spawn(report(control.clone(), id, host.clone(), nbd_address.clone()));
    persist(&control, ControlRequest::RegisterGateway { gateway, boot, nbd_address, nbd_socket }).await?;
    let watcher = control.watching(Interest::Gateway);
    decoder.spawn(async move {
        let mut views = watcher.watch(Revision(0));
        while views.recv().await.is_some() {}
    });
    tokio::spawn(async move {
        loop {
            let (gateway, host) = (host.clone(), host.clone());
            let _ = control.request(ControlRequest::GatewayHeartbeat { gateway, host, level: Level::NEWEST }).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    Ok(())
}

/// Opens all volumes of a gateway, as it does when their guests start. Each needs a barrier.
pub(super) async fn open_volumes(control: ControlClient, gateway: String, boot: BootId) -> Result<(), BenchError> {
    let list = ControlRequest::AttachmentList { gateway: Some(gateway.clone()) };
    let mut opening = JoinSet::new();
    for AttachmentInfo { name, .. } in Vec::from_reply(persist(&control, list).await?)? {
        if opening.len() == OPENS_MAX {
            opening.join_next().await.expect("it is not empty").expect("it does not panic")?;
        }
        let (control, open) =
            (control.clone(), ControlRequest::OpenAttachment { name, gateway: gateway.clone(), boot });
        opening.spawn(async move { persist(&control, open).await.map(drop) });
    }
    opening.join_all().await.into_iter().collect()
}

/// Repeats a request through outages and until its barrier is passed, as the daemons do.
async fn persist(control: &ControlClient, request: ControlRequest) -> Result<ControlReply, BenchError> {
    let (began, [mut pause, pause_max]) = (Instant::now(), RETRY_PAUSES);
    loop {
        match control.request(request.clone()).await {
            Err(ControlClientError::Refused(ControlError::Fencing { .. })) if began.elapsed() < PATIENCE => {}
            Err(error) if error.is_outage() && began.elapsed() < PATIENCE => {}
            result => return Ok(result?),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(pause_max);
    }
}

async fn report(control: ControlClient, id: DaemonId, host: String, address: String) {
    let daemon = Daemon { id, host, address, listen: Some("off".to_owned()), control, follows_clean_stop: false };
    let _monitor = Monitor::start(daemon, Arc::new(NoMetrics)).await;
    std::future::pending().await
}
