//! OSDs and gateways without a data path. Each has its own connections, and uses the daemons' own code for heartbeats,
//! reports and the view.

use crate::error::BenchError;
use ashlar_metrics::{Daemon, Monitor, Page, Source};
use ashlar_types::control::{ControlRequest, OsdHeartbeat, OsdUsage, PgChange};
use ashlar_types::monitoring::{DaemonId, DaemonKind};
use ashlar_types::view::{Barrier, ClusterView, Merge, PgConfig};
use ashlar_types::{BootId, ClusterId, LayerId, Level, OsdId, PgId, Revision};
use ashlar_wire_control::ControlClient;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

const OSD_BYTES: u64 = 8 << 40;
const BOOT: BootId = BootId(u64::MAX);
/// As in a real OSD.
const LAYERS_PER_HEARTBEAT: usize = 2048;
/// An OSD repeats what the view still waits for after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Osd {
    id: OsdId,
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
        // Nothing connects to this name, which cannot be resolved.
        let address = format!("{host}.invalid:{}", 10_000 + id.0);
        let register = ControlRequest::OsdRegister {
            osd: id,
            boot: BOOT,
            address: address.clone(),
            host: host.clone(),
            capacity: OSD_BYTES,
        };
        control.request(register).await?;
        tokio::spawn(report(control.clone(), id.into(), host, address));
        let osd = Osd { id, control, state: Arc::default() };
        tokio::spawn(osd.clone().send_heartbeats());
        Ok(osd)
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
            OsdHeartbeat { osd: self.id, boot: BOOT, suspects, usage: Box::new(usage), view: state.view, layers, perf }
        };
        loop {
            stream.due().await;
            // The leader's verdict on failures is what is measured.
            let _ = stream.send_with(&mut heartbeat).await;
        }
    }

    /// Passes barriers, finishes merges and lets members join, all at once.
    pub(super) async fn follow_view(self) {
        let (mut views, mut led) = (self.control.watch(Revision(0)), BTreeMap::new());
        let (mut owed, mut sent, mut repeated_at) = (Vec::new(), Vec::new(), Instant::now());
        loop {
            let view = if owed.is_empty() { Ok(views.recv().await) } else { timeout(REPEAT_AFTER, views.recv()).await };
            if let Ok(view) = view {
                let Some(mut view) = view else { return };
                self.state().view = view.revision;
                for (pg, config) in std::mem::take(&mut view.pgs) {
                    _ = if config.primary == Some(self.id) { led.insert(pg, config) } else { led.remove(&pg) };
                }
                owed = self.owed(&view, &led);
            }
            if repeated_at.elapsed() >= REPEAT_AFTER {
                (sent, repeated_at) = (Vec::new(), Instant::now());
            }
            for request in &owed {
                if !sent.contains(request) {
                    sent.push(request.clone());
                    // It is repeated while the view waits for it.
                    let _ = self.control.request(request.clone()).await;
                }
            }
        }
    }

    fn owed(&self, view: &ClusterView, led: &BTreeMap<PgId, PgConfig>) -> Vec<ControlRequest> {
        let own = |awaited: &[PgId]| {
            let pgs: Vec<PgId> = led.keys().copied().filter(|pg| awaited.binary_search(pg).is_ok()).collect();
            (!pgs.is_empty()).then_some(pgs)
        };
        let pass =
            |barrier: &Barrier| Some(ControlRequest::BarrierPassed { barrier: barrier.id, pgs: own(&barrier.pgs)? });
        let finish = |merge: &Merge| Some(ControlRequest::MergeDone { merge: merge.id, pgs: own(&merge.pgs)? });
        let join = |config: &PgConfig| {
            let change = PgChange::Add(config.joining().next()?);
            Some(ControlRequest::PgChange { pg: config.pg, epoch: config.epoch, from: self.id, change })
        };
        let reports = view.barriers.iter().filter_map(pass).chain(view.merges.iter().filter_map(finish));
        reports.chain(led.values().filter_map(join)).collect()
    }
}

/// Registers a gateway with the name of its host, which runs until the runtime ends.
pub(super) async fn start_gateway(control: ControlClient, host: String, decoder: &Handle) -> Result<(), BenchError> {
    let (gateway, nbd_address, nbd_socket) = (host.clone(), format!("{host}.invalid:10809"), String::new());
    let id = DaemonId::new(DaemonKind::Gateway, &host);
    tokio::spawn(report(control.clone(), id, host.clone(), nbd_address.clone()));
    control.request(ControlRequest::RegisterGateway { gateway, boot: BOOT, nbd_address, nbd_socket }).await?;
    let watcher = control.clone();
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

async fn report(control: ControlClient, id: DaemonId, host: String, address: String) {
    let daemon = Daemon { id, host, address, listen: Some("off".to_owned()), control, follows_clean_stop: false };
    let _monitor = Monitor::start(daemon, Arc::new(NoMetrics)).await;
    std::future::pending().await
}
