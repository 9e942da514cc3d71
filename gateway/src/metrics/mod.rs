//! The gateway's metrics and load reports. Each second, the counts of its clients' meters and the delays of its
//! sessions are added up by volume.

mod activity;
mod counters;
mod paths;
mod volumes;

pub use paths::report_stuck_copies;

use crate::clients::{Activity, Clients};
use activity::LastUses;
use ashlar_client::core::Delays;
use ashlar_client::{Gateway, VolumeMonitor};
use ashlar_driver_nbd::TlsServer;
use ashlar_metrics::{Page, Source};
use ashlar_types::iscsi::target_name;
use ashlar_types::monitoring::{DaemonReport, LOAD_OSDS_MAX, LOAD_VOLUMES_MAX, Load, OsdLoad, VolumeLoad};
use ashlar_wire_control::ControlClient;
use counters::Counters;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use volumes::Volumes;

const VOLUMES_DEFAULT: usize = 500;

pub struct GatewayMetrics {
    gateway: Gateway,
    control: ControlClient,
    clients: Clients,
    /// `notBefore` and `notAfter` of the NBD certificate.
    validity: Option<(u64, u64)>,
    state: Mutex<State>,
}

struct State {
    sampled: Instant,
    total: Counters,
    volumes: Volumes,
    clients: BTreeMap<String, usize>,
    stuck_volumes: usize,
    uses: LastUses,
}

struct Sample {
    volume: VolumeMonitor,
    increase: Counters,
    delays: Delays,
}

impl GatewayMetrics {
    pub fn new(
        gateway: Gateway,
        control: ControlClient,
        clients: Clients,
        tls: Option<&TlsServer>,
        volumes_max: Option<usize>,
    ) -> GatewayMetrics {
        let validity = tls.and_then(|tls| ashlar_trust::validity(tls.certificate()).ok());
        let volumes = Volumes::new(volumes_max.unwrap_or(VOLUMES_DEFAULT));
        let state = State {
            sampled: Instant::now(),
            total: Counters::default(),
            volumes,
            clients: BTreeMap::new(),
            stuck_volumes: 0,
            uses: LastUses::new(Instant::now()),
        };
        GatewayMetrics { gateway, control, clients, validity, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the counts of the open volumes out of `exports`. The sessions of idle volumes are not woken.
    async fn sample(&self, exports: &mut BTreeMap<String, Activity>) -> Vec<Sample> {
        // Volume names have no colon, and the names of iSCSI targets do.
        let has_targets = exports.keys().any(|export| export.contains(':'));
        let mut asked = Vec::new();
        for volume in self.gateway.monitors() {
            let target = (has_targets && volume.name().snapshot.is_none())
                .then(|| target_name(self.gateway.cluster().id(), volume.stable_id()));
            let names = target.into_iter().chain([volume.name().to_string()]);
            let increase = sum(names.filter_map(|name| exports.remove(&name)));
            if !self.state().volumes.keep(volume.name(), volume.stable_id()) || increase.activity() > 0 {
                asked.push((volume.take_delays(), volume, increase));
            }
            // There may be thousands, and this thread also serves guests.
            tokio::task::consume_budget().await;
        }
        let mut samples = Vec::new();
        for (delays, volume, increase) in asked {
            let Some(delays) = delays.await else {
                if increase.activity() > 0 {
                    let Counters { completed, in_flight, .. } = increase;
                    exports.insert(volume.name().to_string(), Activity { completed, in_flight });
                }
                continue;
            };
            samples.push(Sample { volume, increase: Counters { throttled: delays.throttled, ..increase }, delays });
        }
        samples
    }

    fn record(&self, samples: &[Sample], increase: &Counters) {
        let view = self.gateway.cluster().view();
        let mut state = self.state();
        state.total.in_flight = 0;
        state.total.merge(increase);
        state.volumes.add(samples.iter().map(|Sample { volume, increase, delays }| {
            (
                volume.name(),
                volume.stable_id(),
                view.pools.get(&delays.pool).map_or("", |pool| pool.name.as_str()),
                increase,
            )
        }));
    }
}

fn sum(activities: impl Iterator<Item = Activity>) -> Counters {
    let mut sum = Counters::default();
    for Activity { completed, in_flight } in activities {
        sum.merge(&Counters { completed, in_flight, ..Counters::default() });
    }
    sum
}

impl Sample {
    fn load(&self) -> VolumeLoad {
        let osds = self.delays.osds.iter();
        let mut osds: Vec<_> =
            osds.map(|(osd, delay)| OsdLoad { osd: *osd, ops: delay.requests, micros: delay.micros }).collect();
        osds.sort_by_key(|osd| Reverse(osd.micros));
        osds.truncate(LOAD_OSDS_MAX);
        let volume = self.volume.stable_id().first_backing();
        VolumeLoad { volume, name: self.volume.name().to_string(), io: self.increase.load(), osds }
    }
}

impl Source for GatewayMetrics {
    async fn collect(&self, page: &mut Page) {
        let state = self.state();
        state.total.collect(page, "gateway", &[]);
        state.volumes.collect(page);
        page.gauge("gateway_stuck_volumes", "Volumes whose oldest request has had no reply for 15 seconds.")
            .add(&[], state.stuck_volumes as f64);
        let clients = page.gauge("gateway_clients", "Connections, iSCSI sessions and NVMe controllers.");
        for protocol in ["nbd", "iscsi", "nvme", "vhost-user", "ublk"] {
            clients.add(&[("protocol", protocol)], state.clients.get(protocol).copied().unwrap_or(0) as f64);
        }
    }

    async fn report(&self, report: &mut DaemonReport) {
        let window_ms = std::mem::replace(&mut self.state().sampled, Instant::now()).elapsed().as_millis() as u64;
        let mut exports = self.clients.take_activity();
        self.state().clients = self.clients.count_by_protocol();
        let mut samples = self.sample(&mut exports).await;
        // The exports that are left are of volumes that have been closed.
        self.report_activity(&report.id.name, &samples, &exports);
        let mut increase = sum(exports.into_values());
        samples.iter().for_each(|sample| increase.merge(&sample.increase));
        self.record(&samples, &increase);
        self.report_paths(&report.id);
        samples.retain(|sample| sample.increase.activity() > 0);
        samples.sort_by_cached_key(|sample| Reverse(sample.increase.activity()));
        let volumes = samples.iter().take(LOAD_VOLUMES_MAX).map(Sample::load).collect();
        report.load = Some(Load { window_ms, total: increase.load(), volumes });
    }

    fn certificates(&self) -> Vec<(&'static str, (u64, u64))> {
        self.validity.map(|validity| ("nbd", validity)).into_iter().collect()
    }
}
