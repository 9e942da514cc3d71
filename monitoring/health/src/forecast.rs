//! Estimates how fast the OSDs of a pool fill, from the capacity samples of the last week.

use crate::text::{DAY, HOUR};
use ashlar_types::PoolId;
use ashlar_types::monitoring::MonitorStatus;

const WINDOW: u64 = 7 * DAY;
const HISTORY_MIN: u64 = 3 * HOUR;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Growth {
    /// Raw bytes.
    pub per_day: u64,
    /// Whether usage grew both in the last day and before it, which a single import does not cause.
    pub is_steady: bool,
}

pub(crate) fn growth(monitor: &MonitorStatus, pool: PoolId) -> Option<Growth> {
    let window = monitor.now.saturating_sub(WINDOW)..=monitor.now;
    let samples = monitor.samples.iter().filter(|sample| window.contains(&sample.at));
    let points: Vec<(u64, u64)> =
        samples.filter_map(|sample| Some((sample.at, sample.pools.get(&pool)?.used))).collect();
    let (first, last) = (*points.first()?, *points.last()?);
    let per_day = rate(first, last)?;
    let yesterday = points.iter().rfind(|(at, _)| at + DAY <= last.0);
    let slower_part = yesterday.and_then(|middle| Some(rate(first, *middle)?.min(rate(*middle, last)?)));
    Some(Growth { per_day, is_steady: slower_part.is_some_and(|slower| slower >= per_day / 4) })
}

/// Bytes per day between two pairs of time and usage; `None` if they are too close together.
fn rate((from, before): (u64, u64), (to, after): (u64, u64)) -> Option<u64> {
    let seconds = to.checked_sub(from).filter(|seconds| *seconds >= HISTORY_MIN)?;
    Some((after.saturating_sub(before) as f64 * DAY as f64 / seconds as f64) as u64)
}
