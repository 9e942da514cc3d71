//! Chance by a seed, for links on which requests and answers overtake each other.

use std::sync::atomic::{AtomicU64, Ordering};

pub struct Dice(AtomicU64);

impl Dice {
    pub fn new(seed: u64) -> Dice {
        Dice(AtomicU64::new(seed))
    }

    /// SplitMix64.
    pub fn draw(&self, below: u64) -> u64 {
        let state = self.0.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % below
    }

    /// Lets the other tasks run fewer than so many times.
    pub async fn wait(&self, turns: u64) {
        for _ in 0..self.draw(turns) {
            tokio::task::yield_now().await;
        }
    }
}
