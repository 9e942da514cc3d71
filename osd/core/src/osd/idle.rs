//! Answers the leader's probes for layers that are still empty (docs/internals/mirroring.md#idle-volumes).

use super::Osd;
use ashlar_types::control::{ControlRequest, IdleProbe, IdleReport, ProbeStamp, control_delay};
use ashlar_types::{Duration, LayerId, Tick};
use std::collections::BTreeSet;

/// The least time between two reports. The leader's evidence is up to two intervals old.
const REPORT_INTERVAL: Duration = Duration::from_millis(400);
/// The interval while no layer is watched, or the leader does not answer.
const POLL_INTERVAL: Duration = Duration::from_millis(2000);
/// A large cluster lengthens that by this many of its control delays, so that the leader gets about 100 polls a second.
const POLL_DELAYS: u64 = 8;
/// The new layers that one report searches for. This bounds the pause of the data path.
const SEARCHES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct IdleWatch {
    stamp: ProbeStamp,
    /// The probe's layers that the store watches.
    checked: BTreeSet<LayerId>,
    unchecked: BTreeSet<LayerId>,
    reported_at: Tick,
    next_at: Tick,
}

impl IdleWatch {
    fn has_layers(&self) -> bool {
        !self.checked.is_empty() || !self.unchecked.is_empty()
    }
}

impl Osd {
    #[cold]
    pub(super) fn report_idle_layers(&mut self) {
        let (env, watch) = (&mut self.env, &mut self.idle);
        if env.now < watch.next_at {
            return;
        }
        let extension = Duration(POLL_DELAYS * control_delay(env.view.osds.len()).0);
        (watch.reported_at, watch.next_at) = (env.now, env.now + POLL_INTERVAL + extension);
        let new: BTreeSet<LayerId> = std::iter::from_fn(|| watch.unchecked.pop_first()).take(SEARCHES_MAX).collect();
        watch.checked.extend(&new);
        env.store.watch_layers(new);
        let led = self.pgs.values().filter(|pg| watch.has_layers() && pg.is_active() && !pg.is_in_doubt());
        let report = IdleReport {
            osd: env.me(),
            boot: env.config.boot,
            stamp: watch.stamp,
            pgs: led.map(|pg| (pg.id, pg.epoch())).collect(),
            written: watch.checked.difference(env.store.empty_layers()).copied().collect(),
            unchecked: watch.unchecked.iter().copied().collect(),
        };
        env.control(ControlRequest::IdleReport(Box::new(report)));
    }

    #[cold]
    pub(super) fn on_idle_probe(&mut self, probe: IdleProbe) {
        let watch = &mut self.idle;
        if let Some(layers) = probe.layers {
            watch.unchecked = layers.into_iter().collect();
            watch.checked.retain(|layer| {
                let is_wanted = watch.unchecked.remove(layer);
                if !is_wanted {
                    self.env.store.unwatch_layer(*layer);
                }
                is_wanted
            });
        } else if !probe.stamp.has_layers_of(&watch.stamp) {
            // Another probe has overtaken this one.
            return;
        }
        watch.stamp = probe.stamp;
        if watch.has_layers() {
            watch.next_at = watch.reported_at + REPORT_INTERVAL + control_delay(self.env.view.osds.len());
        }
    }
}
