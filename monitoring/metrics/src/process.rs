//! The metrics of the process itself.

use crate::Page;
use rustix::time::{ClockId, clock_gettime};

pub(crate) fn collect(page: &mut Page, started_at: u64) {
    page.gauge("build_info", "The daemon's version.").add(&[("version", ashlar_types::VERSION)], 1.0);
    page.gauge("process_start_time_seconds", "When the daemon started.").add(&[], started_at as f64);
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    page.counter("process_cpu_seconds", "User and system CPU time.")
        .add(&[], cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9);
    if let Some(bytes) = resident_bytes() {
        page.gauge("process_resident_memory_bytes", "Resident memory.").add(&[], bytes as f64);
    }
}

fn resident_bytes() -> Option<usize> {
    let pages: usize = std::fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size())
}
