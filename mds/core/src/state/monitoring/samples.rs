//! Capacity samples for the forecast: hourly for a day, and daily for a month.

use crate::state::ClusterState;
use ashlar_types::OsdId;
use ashlar_types::control::OsdUsage;
use ashlar_types::monitoring::{Capacity, CapacitySample};
use std::collections::{BTreeMap, BTreeSet};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const HOURLY_MAX: usize = 24;
pub(super) const SAMPLES_MAX: usize = HOURLY_MAX + 31;

impl ClusterState {
    /// The next sample, if one is due and every running OSD has reported its usage.
    pub(crate) fn capacity_sample(
        &self,
        now: u64,
        usage: impl Iterator<Item = (OsdId, OsdUsage)>,
    ) -> Option<CapacitySample> {
        if self.placement.pools().is_empty()
            || self.monitoring.samples.last().is_some_and(|last| now.abs_diff(last.at) < HOUR)
        {
            return None;
        }
        let usage: BTreeMap<_, _> = usage.filter(|(osd, _)| !self.is_removed(*osd)).collect();
        if usage.is_empty() || self.osds_up().any(|(osd, _)| !usage.contains_key(&osd)) {
            return None;
        }
        let sum = |osds: BTreeSet<&OsdId>| {
            osds.into_iter().filter_map(|osd| usage.get(osd)).fold(Capacity::default(), |sum, osd| Capacity {
                used: sum.used.saturating_add(osd.used),
                total: sum.total.saturating_add(osd.total),
            })
        };
        let of_pool =
            |pool| (pool, sum(self.placement.pgs().of_pool(pool).flat_map(|config| &config.members).collect()));
        Some(CapacitySample {
            at: now,
            cluster: sum(usage.keys().collect()),
            pools: self.pool_ids().map(of_pool).collect(),
        })
    }
}

/// Thins by position and not by age, so that a clock that jumps ahead does not erase the history.
pub(super) fn append(samples: &mut Vec<CapacitySample>, sample: CapacitySample) {
    samples.retain(|older| older.at < sample.at);
    samples.push(sample);
    let aged = samples.len().saturating_sub(HOURLY_MAX + 1);
    if aged > 0 && samples[aged].at - samples[aged - 1].at < DAY {
        samples.remove(aged);
    }
    if samples.len() > SAMPLES_MAX {
        samples.remove(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_of_samples_is_kept_even_if_the_clock_jumps_ahead_and_back() {
        let mut samples = Vec::new();
        for hour in (0..2400).chain([1 << 30, 2400]) {
            append(&mut samples, CapacitySample { at: hour * HOUR, ..CapacitySample::default() });
            assert!(samples.len() <= SAMPLES_MAX);
        }
        let gaps: Vec<u64> = samples.windows(2).map(|pair| pair[1].at - pair[0].at).collect();
        assert!(gaps.starts_with(&[DAY; 29]) && gaps.ends_with(&[HOUR; 23]), "{gaps:?}");
    }
}
