//! The OSD's metrics and reports, made on the control thread from what the data thread already counts.

use crate::shell::Shared;
use crate::smart::Smart;
use ashlar_metrics::{Page, Source, seconds};
use ashlar_types::BootId;
use ashlar_types::control::{CacheReport, CacheStats};
use ashlar_types::monitoring::{DaemonReport, IoLoad, Load, MediaCounts, OpLoad};
use ashlar_types::perf::{PerfReport, Stage};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A busy data thread sends its histograms about once a second, and an idle one never.
const IDLE_AFTER: Duration = Duration::from_millis(1500);

pub(crate) struct OsdMetrics {
    boot: BootId,
    shared: Arc<Shared>,
    disk: Smart,
    cache: Option<Smart>,
    state: Mutex<State>,
}

struct State {
    /// Has every stage, so that each series starts at zero.
    stages: PerfReport,
    updated: Instant,
    /// Since the process started.
    total: IoLoad,
    /// Between the last two updates.
    load: Load,
}

impl OsdMetrics {
    pub(crate) fn new(boot: BootId, shared: Arc<Shared>, disk: Smart, cache: Option<Smart>) -> OsdMetrics {
        let stages = Stage::ALL.into_iter().map(|stage| (stage, Default::default())).collect();
        let state = State { stages, updated: Instant::now(), total: IoLoad::default(), load: Load::default() };
        OsdMetrics { boot, shared, disk, cache, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the histograms that have changed.
    pub(crate) fn update(&self, changed: &PerfReport) {
        let (mut state, counters) = (self.state(), &self.shared.counters);
        state.stages.extend(changed.clone());
        let sum = |stages: &[Stage], bytes: &AtomicU64| OpLoad {
            ops: stages.iter().map(|stage| state.stages[stage].count()).sum(),
            micros: stages.iter().map(|stage| state.stages[stage].sum()).sum(),
            bytes: bytes.load(Relaxed),
        };
        let read = sum(&[Stage::Read], &counters.disk_read_bytes_total);
        let write = sum(&[Stage::Write, Stage::Member], &counters.disk_write_bytes_total);
        state.load.total.read = advance(&mut state.total.read, read);
        state.load.total.write = advance(&mut state.total.write, write);
        state.load.window_ms = std::mem::replace(&mut state.updated, Instant::now()).elapsed().as_millis() as u64;
    }

    pub(crate) fn media(&self) -> MediaCounts {
        let counters = &self.shared.counters;
        MediaCounts {
            repaired_blocks: counters.repaired_blocks_total.load(Relaxed),
            lost_blocks: counters.lost_blocks_total.load(Relaxed),
            io_errors: counters.media_errors_total.load(Relaxed),
        }
    }

    pub(crate) fn cache_report(&self, stats: CacheStats) -> CacheReport {
        let smart = self.cache.as_ref();
        CacheReport::new(stats, smart.and_then(Smart::passed), smart.and_then(Smart::wear_percent))
    }

    fn collect_counters(&self, page: &mut Page) {
        let all = &self.shared.counters;
        for (name, help, counter) in [
            ("osd_disk_reads", "Reads from the disk.", &all.disk_reads_total),
            ("osd_disk_writes", "Writes to the disk.", &all.disk_writes_total),
            ("osd_disk_flushes", "Flushes of the disk's cache.", &all.disk_flushes_total),
            ("osd_disk_errors", "Disk operations that failed.", &all.disk_errors_total),
            ("osd_disk_read_bytes", "Bytes read from the disk.", &all.disk_read_bytes_total),
            ("osd_disk_write_bytes", "Bytes written to the disk.", &all.disk_write_bytes_total),
            ("osd_bytes_received", "Bytes received from gateways and other OSDs.", &all.bytes_received_total),
            ("osd_bytes_sent", "Bytes sent to gateways and other OSDs.", &all.bytes_sent_total),
            ("osd_connections_refused", "Data connections refused at a limit.", &all.connections_refused_total),
            ("osd_repaired_blocks", "Damaged blocks of this disk that were repaired.", &all.repaired_blocks_total),
            ("osd_lost_blocks", "Damaged blocks that had no good copy.", &all.lost_blocks_total),
        ] {
            page.counter(name, help).add(&[], counter.load(Relaxed) as f64);
        }
        page.gauge("osd_longest_turn_seconds", "The longest turn of the data thread in the last one to two minutes.")
            .add(&[], seconds(all.longest_turn_micros.load(Relaxed)));
        for (name, help, gauge) in [
            ("osd_connections_open", "Open data connections.", &all.connections_open),
            ("osd_client_connections", "Open data connections of clients.", &all.client_connections),
            ("osd_client_connections_max", "The limit on connections of clients.", &all.client_connections_max),
            ("osd_shared_sessions", "Client sessions on shared connections.", &all.shared_sessions),
        ] {
            page.gauge(name, help).add(&[], gauge.load(Relaxed) as f64);
        }
    }

    fn collect_stages(&self, page: &mut Page) {
        let stages = &self.state().stages;
        let requests = page.histogram("osd_request_duration_seconds", "Time from a request's arrival to its reply.");
        for (op, stage) in [("read", Stage::Read), ("write", Stage::Write), ("replica_write", Stage::Member)] {
            requests.add(&[("op", op)], &(&stages[&stage]).into());
        }
        let disk = page.histogram("osd_disk_duration_seconds", "Latency of the disk.");
        for (op, stage) in [("read", Stage::DiskRead), ("write", Stage::DiskWrite), ("flush", Stage::DiskFlush)] {
            disk.add(&[("op", op)], &(&stages[&stage]).into());
        }
        let parts = page.counter("osd_stage_seconds", "Time that requests spent in each stage.");
        for (stage, histogram) in stages.iter().filter(|(stage, _)| stage.is_part()) {
            parts.add(&[("stage", stage.name())], seconds(histogram.sum()));
        }
    }
}

/// Sets `total` to `now`, and returns the increase.
fn advance(total: &mut OpLoad, now: OpLoad) -> OpLoad {
    let before = std::mem::replace(total, now);
    OpLoad {
        ops: now.ops.wrapping_sub(before.ops),
        bytes: now.bytes.wrapping_sub(before.bytes),
        micros: now.micros.wrapping_sub(before.micros),
    }
}

impl Source for OsdMetrics {
    async fn collect(&self, page: &mut Page) {
        self.collect_counters(page);
        self.collect_stages(page);
        if let Some(passed) = self.disk.passed() {
            page.gauge("osd_smart_passed", "Whether the disk passes its SMART self-assessment.")
                .add(&[], passed.into());
        }
    }

    async fn report(&self, report: &mut DaemonReport) {
        report.boot = self.boot;
        report.media = self.media();
        report.smart_passed = self.disk.passed();
        let state = self.state();
        let idle = Load { window_ms: IDLE_AFTER.as_millis() as u64, ..Load::default() };
        report.load = Some(if state.updated.elapsed() < IDLE_AFTER { state.load.clone() } else { idle });
    }
}
