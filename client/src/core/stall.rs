//! Finds requests that hang by comparing samples of their progress, so that no request needs a timestamp.

use super::VolumeClient;
use ashlar_types::monitoring::{STUCK_AFTER, Stall};
use ashlar_types::{OpNumber, Tick};
use std::collections::BTreeMap;

/// What stays the same while a request hangs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    /// The lowest unanswered number. It also stands still if nothing can be sent.
    Window(OpNumber),
    /// This covers parts without a number: those that read a clone's parent, and those that wait for a new stack.
    Request { key: u64, parts_done: usize },
}

/// The marks of the last sample, and when each was first seen.
#[derive(Debug, Default)]
pub(super) struct Samples(BTreeMap<Mark, Tick>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stuck {
    pub(crate) stall: Stall,
    pub(crate) waits_for_parent: bool,
}

impl VolumeClient {
    /// Takes a sample, and describes the longest wait if it has lasted for [`STUCK_AFTER`].
    pub(crate) fn sample_stall(&mut self, now: Tick) -> Option<Stuck> {
        let window = self.router.window();
        let requests = self.requests.progress().map(|(key, parts_done)| Mark::Request { key, parts_done });
        let marks = requests.chain((!self.is_idle()).then(|| Mark::Window(window.lowest())));
        self.samples.0 = marks.map(|mark| (mark, self.samples.0.get(&mark).copied().unwrap_or(now))).collect();
        let waited = |since: &Tick| now - *since;
        let longest = self.samples.0.values().map(waited).max().filter(|longest| *longest >= STUCK_AFTER)?;
        let seconds = longest.as_micros() / 1_000_000;
        let is_stuck = |mark: Mark| self.samples.0.get(&mark).is_some_and(|since| waited(since) >= STUCK_AFTER);
        if let Some((_, part)) = window.iter().next().filter(|(number, _)| is_stuck(Mark::Window(*number))) {
            return Some(Stuck { stall: self.router.stall(seconds), waits_for_parent: part.needs_base });
        }
        let oldest = self.requests.progress().find(|&(key, parts_done)| is_stuck(Mark::Request { key, parts_done }));
        let waits_for_parent = oldest.is_some_and(|(key, _)| self.router.waits().all(|(request, _)| request != key));
        Some(Stuck { stall: Stall { seconds, pg: None, osd: None }, waits_for_parent })
    }
}
