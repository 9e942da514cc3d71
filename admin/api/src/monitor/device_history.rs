//! The history of the load and the used space of a bounded number of hosts and OSDs.

use super::history::{Point, Range, Rings, Totals, seconds_since};
use super::load::{Loads, Traffic};
use ashlar_health::Snapshot;
use ashlar_types::OsdId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A week of one series takes about 23 KiB in the history file.
const SERIES_MAX: usize = 500;

/// Hosts sort first, so they get their series before the OSDs do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Device {
    Host(String),
    Osd(OsdId),
}

/// The rate per second and the used bytes of every device, or `None` while it is down.
pub type Samples = BTreeMap<Device, Option<(Traffic, Option<u64>)>>;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeviceHistory {
    sampled_at: u64,
    series: BTreeMap<Device, Series>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Series {
    totals: Rings<Totals>,
    viewed_at: u64,
}

pub fn sample(snapshot: &Snapshot, loads: &Loads) -> Samples {
    let mut samples = Samples::new();
    for (id, osd) in &snapshot.view.osds {
        let used = snapshot.usage.get(id).map(|usage| usage.used);
        let sample = loads.osds.get(id).copied().or(osd.up.then(Traffic::default)).map(|rate| (rate, used));
        samples.insert(Device::Osd(*id), sample);
        let host = samples.entry(Device::Host(osd.host.clone())).or_default();
        if let Some((rate, used)) = sample {
            let sum = host.get_or_insert((Traffic::default(), Some(0)));
            *sum = (sum.0 + rate, sum.1.zip(used).map(|(a, b)| a.saturating_add(b)));
        }
    }
    samples
}

impl DeviceHistory {
    /// Also drops the series of devices that have left the cluster.
    pub fn record(&mut self, now: u64, samples: Samples) {
        let Some(seconds) = seconds_since(&mut self.sampled_at, now) else { return };
        self.series.retain(|device, _| samples.contains_key(device));
        for (device, sample) in samples {
            if let Some((rate, used)) = sample
                && (self.series.len() < SERIES_MAX || self.series.contains_key(&device))
            {
                self.series.entry(device).or_default().totals.record(seconds.clone(), rate, used);
            }
        }
    }

    /// Returns the whole range, oldest first. A device beyond the limit replaces the one that was viewed longest ago.
    pub fn view(&mut self, now: u64, range: Range, device: Device) -> Vec<Point> {
        if self.series.len() >= SERIES_MAX && !self.series.contains_key(&device) {
            let oldest = self.series.iter().rev().min_by_key(|(_, it)| it.viewed_at).map(|(key, _)| key.clone());
            self.series.retain(|key, _| Some(key) != oldest.as_ref());
        }
        let series = self.series.entry(device).or_default();
        series.viewed_at = now;
        series.totals.points(now, range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(osds: std::ops::Range<u32>) -> Samples {
        osds.map(|id| (Device::Osd(OsdId(id)), Some((Traffic::default(), Some(7))))).collect()
    }

    fn used(history: &mut DeviceHistory, id: u32) -> Option<u64> {
        history.view(history.sampled_at, Range::Hour, Device::Osd(OsdId(id))).pop()?.used
    }

    #[test]
    fn the_series_are_bounded_and_follow_the_cluster_and_the_viewer() {
        let mut history = DeviceHistory::default();
        history.record(9000, samples(0..900));
        assert_eq!([used(&mut history, 0), used(&mut history, 800)], [Some(7), None]);
        history.record(9001, samples(0..900));
        assert_eq!((used(&mut history, 800), history.series.len()), (Some(7), SERIES_MAX));
        history.record(9060, [(Device::Osd(OsdId(0)), None)].into());
        assert_eq!((history.series.len(), used(&mut history, 0)), (1, None), "an OSD that is down has a gap");
    }
}
