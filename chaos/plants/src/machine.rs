//! An OSD core as the simulator sees it, whatever bug is planted in it: one world serves all policies.

use ashlar_osd_core::store::api::{ChunkVersions, PreparedWrite};
use ashlar_osd_core::{Action, Event, Osd, Policy, SpaceUpdate};
use ashlar_types::control::OsdUsage;
use ashlar_types::view::Fences;
use ashlar_types::{ChunkId, Epoch, PgId, Tick};

pub trait OsdMachine: std::fmt::Debug {
    fn step(&mut self, now: Tick, event: Event, actions: &mut Vec<Action>);
    fn poll(&mut self, now: Tick, actions: &mut Vec<Action>);
    fn usage(&self) -> OsdUsage;
    /// Nothing is under way on its disk.
    fn is_disk_idle(&self) -> bool;
    fn is_destaged(&self) -> bool;
    fn is_destaging(&self, pg: PgId) -> bool;
    fn is_rebuilding(&self, pg: PgId) -> bool;
    fn take_space_update(&mut self) -> SpaceUpdate;
    /// PGs that it leads and serves.
    fn active_pgs(&self) -> Vec<(PgId, Epoch)>;
    fn chunks(&self, pg: PgId) -> Vec<(ChunkId, ChunkVersions)>;
    /// Blocks of its disk that are promised to somebody.
    fn promised_blocks(&self) -> u64;
    /// What it refuses for good.
    fn fences(&self, pg: PgId) -> Fences;
    /// The undecided writes of all PGs, or `None` until the store is mounted.
    fn undecided(&self) -> Option<Vec<&PreparedWrite>>;
    fn outdated_copies(&self) -> u64;
    fn device_reads(&self) -> u64;
    /// Bytes read from its disk, without those of the background rewrite.
    fn bytes_read(&self) -> u64;
    fn assert_invariants(&self);
}

impl<P: Policy> OsdMachine for Osd<P> {
    fn step(&mut self, now: Tick, event: Event, actions: &mut Vec<Action>) {
        Osd::step(self, now, event, actions);
    }

    fn poll(&mut self, now: Tick, actions: &mut Vec<Action>) {
        Osd::poll(self, now, actions);
        self.perf().on_turn_end(now);
    }

    fn usage(&self) -> OsdUsage {
        Osd::usage(self)
    }

    fn is_disk_idle(&self) -> bool {
        self.store().is_idle()
    }

    fn is_destaged(&self) -> bool {
        Osd::is_destaged(self)
    }

    fn is_destaging(&self, pg: PgId) -> bool {
        Osd::is_destaging(self, pg)
    }

    fn is_rebuilding(&self, pg: PgId) -> bool {
        Osd::is_rebuilding(self, pg)
    }

    fn take_space_update(&mut self) -> SpaceUpdate {
        Osd::take_space_update(self)
    }

    fn active_pgs(&self) -> Vec<(PgId, Epoch)> {
        Osd::active_pgs(self).collect()
    }

    fn chunks(&self, pg: PgId) -> Vec<(ChunkId, ChunkVersions)> {
        self.store().chunks(pg, None, usize::MAX)
    }

    fn undecided(&self) -> Option<Vec<&PreparedWrite>> {
        let store = self.store();
        self.is_mounted().then(|| store.pgs().flat_map(|pg| store.prepared(pg)).collect())
    }

    fn device_reads(&self) -> u64 {
        self.store().stats().device_reads
    }

    fn bytes_read(&self) -> u64 {
        let stats = self.store().stats();
        stats.device_bytes_read - stats.rewrite_bytes_read - stats.gap_bytes_read
    }

    fn outdated_copies(&self) -> u64 {
        Osd::outdated_copies(self)
    }

    fn assert_invariants(&self) {
        Osd::assert_invariants(self);
    }

    fn promised_blocks(&self) -> u64 {
        Osd::promised_blocks(self)
    }

    fn fences(&self, pg: PgId) -> Fences {
        self.store().pg(pg).map(|state| state.fences.clone()).unwrap_or_default()
    }
}
