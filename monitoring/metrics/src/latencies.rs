//! The latency histogram that is exported. Each bucket is a time series, so it has far fewer than a [`Histogram`].

use ashlar_types::Histogram;

/// The upper bounds, as powers of two of a microsecond. These are also bounds of a [`Histogram`]'s buckets, so
/// converting one loses no accuracy.
const BOUND_BITS: [u32; 16] = [6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 19, 21, 23, 25];

/// The bucket of a value, by its number of significant bits.
static BUCKET_BY_BITS: [u8; 65] = {
    let (mut table, mut bits, mut bucket) = ([0; 65], 0, 0);
    while bits < table.len() {
        if bucket < BOUND_BITS.len() && bits > BOUND_BITS[bucket] as usize {
            bucket += 1;
        }
        table[bits] = bucket as u8;
        bits += 1;
    }
    table
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Latencies {
    micros: u64,
    /// The last bucket has no upper bound.
    buckets: [u64; BOUND_BITS.len() + 1],
}

impl Latencies {
    /// Records a duration that was rounded down to whole microseconds.
    #[inline]
    pub fn add(&mut self, micros: u64) {
        self.micros = self.micros.saturating_add(micros);
        *self.bucket(micros) += 1;
    }

    #[inline]
    fn bucket(&mut self, micros: u64) -> &mut u64 {
        &mut self.buckets[usize::from(BUCKET_BY_BITS[(u64::BITS - micros.leading_zeros()) as usize])]
    }

    pub fn merge(&mut self, other: &Latencies) {
        self.micros = self.micros.saturating_add(other.micros);
        self.buckets.iter_mut().zip(other.buckets).for_each(|(bucket, count)| *bucket += count);
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The sum of all durations.
    pub fn micros(&self) -> u64 {
        self.micros
    }

    /// Each bucket's upper bound in seconds, and its own count.
    pub(crate) fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = BOUND_BITS.iter().map(|bits| seconds(1 << bits));
        bounds.chain([f64::INFINITY]).zip(self.buckets).collect()
    }
}

impl From<&Histogram> for Latencies {
    fn from(histogram: &Histogram) -> Latencies {
        let mut latencies = Latencies { micros: histogram.sum(), ..Latencies::default() };
        for (lowest, count) in histogram.lower_bounds() {
            *latencies.bucket(lowest) += count;
        }
        latencies
    }
}

pub fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_first_bucket_whose_bound_exceeds_it() {
        for (micros, bound) in [(0, 64e-6), (63, 64e-6), (64, 128e-6), (200_000, 0.524288), (u64::MAX, f64::INFINITY)] {
            let mut latencies = Latencies::default();
            latencies.add(micros);
            assert!(latencies.buckets().contains(&(bound, 1)), "{micros}: {latencies:?}");
        }
    }

    #[test]
    fn converting_a_fine_histogram_equals_counting_directly() {
        let (mut fine, mut direct) = (Histogram::default(), Latencies::default());
        for micros in (0..40).flat_map(|bits| [(1 << bits) - 1, 1 << bits, 3 << bits]) {
            fine.add(micros);
            direct.add(micros);
        }
        assert_eq!(Latencies::from(&fine), direct);
    }
}
