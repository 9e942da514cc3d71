//! Finds out from its service times whether a disk seeks. The kernel does not know that of disks behind RAID controllers, SANs, hypervisors
//! and loop devices. The answer affects only the order and depth of operations.

use ashlar_types::Tick;

/// The time between two completions of a busy disk, in microseconds: that of a seek without the transfer, and one that rules a seek out.
/// A device with a long latency that works in parallel falls below the second as soon as it is loaded.
const SEEK_MIN: u64 = 1000;
const NO_SEEK_MAX: u64 = 200;
const BYTES_PER_MICRO: u64 = 256;
/// A seek adds 2 to the score, and a fast operation takes 1 away. The disk counts as seeking from this score on, until it is 0 again.
const SCORE_SEEKING: u32 = 32;
const SCORE_MAX: u32 = 256;

#[derive(Debug, Default)]
pub(super) struct SeekDetector {
    /// What the kernel says.
    pub is_rotational: bool,
    pub now: Tick,
    /// When the disk began the operation that completes next.
    since: Tick,
    score: u32,
    has_seeks: bool,
}

impl SeekDetector {
    pub(super) fn new(is_rotational: bool) -> SeekDetector {
        SeekDetector { is_rotational, ..SeekDetector::default() }
    }

    #[inline]
    pub(super) fn is_seeking(&self) -> bool {
        self.is_rotational || self.has_seeks
    }

    /// An idle disk gets an operation.
    #[inline]
    pub(super) fn on_busy(&mut self) {
        self.since = self.now;
    }

    /// `len` is 0 for a flush, which may be slow on any disk. Returns whether [`SeekDetector::is_seeking`] may have changed.
    #[inline]
    pub(super) fn on_completed(&mut self, len: u64) -> bool {
        let took = self.now - std::mem::replace(&mut self.since, self.now);
        (took.0 >= SEEK_MIN || self.score > 0) && len > 0 && self.count(took.0, len)
    }

    #[cold]
    fn count(&mut self, micros: u64, len: u64) -> bool {
        if micros >= SEEK_MIN + len / BYTES_PER_MICRO {
            self.score = (self.score + 2).min(SCORE_MAX);
        } else if micros < NO_SEEK_MAX {
            self.score = self.score.saturating_sub(1);
        }
        let has_seeks = self.score >= if self.has_seeks { 1 } else { SCORE_SEEKING };
        std::mem::replace(&mut self.has_seeks, has_seeks) != has_seeks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Completes operations, each with its microseconds and bytes, again and again.
    fn run(detector: &mut SeekDetector, count: usize, pattern: &[(u64, u64)]) -> bool {
        for (micros, len) in pattern.iter().cycle().take(count) {
            detector.now.0 += micros;
            detector.on_completed(*len);
        }
        detector.is_seeking()
    }

    #[test]
    fn only_slow_small_operations_count_as_seeks() {
        let is_seeking = |pattern: &[(u64, u64)]| run(&mut SeekDetector::new(false), 1000, pattern);
        assert!(is_seeking(&[(8000, 4096), (2000, 4096), (0, 0)]));
        assert!(!is_seeking(&[(50, 4096), (50, 4096), (5000, 0)]), "slow flushes");
        assert!(!is_seeking(&[(2000, 1 << 20)]), "large transfers");
        assert!(!is_seeking(&[(5000, 4096), (0, 4096), (0, 4096), (0, 4096)]), "completions in batches");
    }

    #[test]
    fn the_answer_follows_the_disk_unless_the_kernel_knows() {
        for is_rotational in [false, true] {
            let mut detector = SeekDetector::new(is_rotational);
            assert!(run(&mut detector, 16, &[(8000, 4096)]));
            assert!(run(&mut detector, 1000, &[(500, 4096)]), "a sorted sweep");
            assert_eq!(run(&mut detector, 256, &[(50, 4096)]), is_rotational);
        }
    }
}
