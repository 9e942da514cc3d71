//! Samples the store's fragmentation for heartbeats.

use crate::env::Env;
use crate::policy::Policy;
use ashlar_types::control::Fragmentation;
use ashlar_types::{BLOCK_BYTES, Duration, Tick};

/// The figures change slowly, and heartbeats are frequent.
const SAMPLE_EVERY: Duration = Duration::from_millis(1000);

#[derive(Debug, Default)]
pub(super) struct Sampler {
    pub last: Fragmentation,
    next_at: Tick,
}

impl Sampler {
    pub(super) fn sample<P: Policy>(&mut self, env: &Env<P>) {
        if !env.mounted || env.now < self.next_at {
            return;
        }
        self.next_at = env.now + SAMPLE_EVERY;
        let (stats, block) = (env.store.stats(), u64::from(BLOCK_BYTES));
        self.last.data_bytes = stats.data_blocks * block;
        self.last.data_extents = stats.data_extents;
        self.last.free_bytes = stats.free_blocks * block;
        self.last.free_contiguous_bytes = stats.free_contiguous_blocks * block;
        self.last.rewritten_bytes = stats.rewritten_bytes;
    }
}
