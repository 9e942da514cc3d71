//! Three storage hosts under verified writes, while every daemon has a small share of a core.

use super::{count_downs, metric};
use crate::disks::Disks;
use crate::error::BenchError;
use crate::library::{control_runtime, load_runtime};
use crate::report::{Bar, Verdict};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_test_kit::hosts::{Cluster, Guest, Host, Load, Network};
use ashlar_trust::Credentials;
use ashlar_wire_control::{ControlClient, ControlClientError};
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The default of a metadata node.
const METRICS_ADDRESS: &str = "127.0.0.1:9747";

pub fn run(sandbox: &Sandbox, settings: &Settings, percent: u8, span: Duration) -> Result<Verdict, BenchError> {
    in_thread(|| measure(sandbox, settings, percent, span))
}

/// For work that enters a network namespace, since its thread stays there.
fn in_thread<T: Send>(work: impl FnOnce() -> Result<T, BenchError> + Send) -> Result<T, BenchError> {
    let ended = std::thread::scope(|scope| scope.spawn(work).join());
    ended.unwrap_or_else(|_| Err(BenchError::Wrong("the measuring thread panicked".to_owned())))
}

fn measure(sandbox: &Sandbox, settings: &Settings, percent: u8, span: Duration) -> Result<Verdict, BenchError> {
    let network = Network::new()?;
    network.enter()?;
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, 6, settings.osd_bytes, 1 << 20)?;
    println!("== three storage hosts, each daemon at {percent} % of a core for {} s", span.as_secs());
    let paths: Vec<_> = disks.osds.iter().map(|disk| disk.path.clone()).collect();
    let mut cluster = Cluster::new(network, &settings.ashlar, &disks.folder, &paths)?;
    let credentials = Credentials::load(&cluster.credentials()).map_err(ControlClientError::from)?;
    let control = ControlClient::with_credentials(Cluster::mds_addresses(), Some(credentials))?;
    let runtime = load_runtime()?;
    let downs = runtime.block_on(async { count_downs(&control) });
    let mut writer = Guest::start(&cluster, 1, 1, Load::Writes)?;
    writer.wait_for(100)?;
    writer.take_latencies();
    let term_before = term(&cluster.network)?;
    let health = cluster.throttled(f64::from(percent) / 100.0, || {
        std::thread::sleep(span);
        cluster.health()
    })?;
    let (elections, downs) = (term(&cluster.network)? - term_before, downs.load(Ordering::Relaxed) as f64);
    writer.wait_for(100)?;
    let longest_write = writer.take_latencies().max() as f64 / 1e6;
    cluster.mend()?;
    writer.finish()?;
    let is_reported = health.to_string().contains("DAEMON_STARVED");
    println!("longest write: {longest_write:.1} s; health reports the starvation: {is_reported}");
    let bars = vec![Bar::at_most("elections", elections, 2.0, ""), Bar::at_most("OSDs marked down", downs, 2.0, "")];
    let details = json!({ "longest_write_s": longest_write, "is_reported": is_reported });
    Ok(Verdict { bars, details })
}

fn term(network: &Network) -> Result<f64, BenchError> {
    in_thread(|| {
        network.enter_host(Host::Storage(1))?;
        control_runtime()?.block_on(metric(METRICS_ADDRESS, "raft_term"))
    })
}
