//! The metadata service under load, with real nodes: [`large`] gives them thousands of [`hollow`] daemons,
//! [`starved`] takes the CPU from every daemon of a small cluster, and [`herds`] lets 1,000 volumes do the same at once.
//! The methods are in docs/internals/benchmarks.md.

pub mod herds;
mod hollow;
pub mod large;
mod nodes;
mod power_cut;
mod schedule;
pub mod starved;

use crate::error::BenchError;
use ashlar_http_client::{Connection, read_body};
use ashlar_types::control::ControlRequest;
use ashlar_types::view::ClusterView;
use ashlar_types::{Name, Revision};
use ashlar_wire_control::ControlClient;
use hyper::Request;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const OSDS_PER_HOST: u32 = 20;
const PATIENCE: Duration = Duration::from_secs(300);

fn name(kind: &str, number: u32) -> Name {
    Name::new(&format!("{kind}-{number}")).expect("letters, digits and a dash")
}

/// Waits until no barrier and no merge is pending.
async fn wait_for_pending_work(control: &ControlClient) -> Result<(), BenchError> {
    let (began, mut revision) = (Instant::now(), Revision(0));
    while began.elapsed() < PATIENCE {
        let view: ClusterView = control.call(ControlRequest::ViewSince { revision }).await?;
        if view.barriers.is_empty() && view.merges.is_empty() {
            return Ok(());
        }
        revision = view.revision;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Err(BenchError::Late { what: "the barriers and merges".to_owned(), waited: PATIENCE })
}

/// Counts how often an OSD goes down from now on, while the runtime runs.
fn count_downs(control: &ControlClient) -> Arc<AtomicU64> {
    let (mut views, downs) = (control.watch(Revision(0)), Arc::new(AtomicU64::new(0)));
    let counter = downs.clone();
    tokio::spawn(async move {
        let mut up = BTreeSet::new();
        while let Some(view) = views.recv().await {
            for (osd, info) in view.osds {
                if info.up {
                    up.insert(osd);
                } else if up.remove(&osd) {
                    counter.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    });
    downs
}

/// The value of a metadata node's metric.
async fn metric(address: &str, name: &str) -> Result<f64, BenchError> {
    let mut connection = Connection::open(address).await.map_err(BenchError::file("connect to", address))?;
    let request = Request::builder().uri("/metrics").body(String::new()).expect("a valid path");
    let response = connection.send(request).await.map_err(BenchError::http(address))?;
    let page = read_body(response.into_body(), usize::MAX).await.map_err(BenchError::http(address))?;
    let page = String::from_utf8_lossy(&page);
    let line = page.lines().find(|line| line.split([' ', '{']).next().is_some_and(|metric| metric.ends_with(name)));
    let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    value.ok_or_else(|| BenchError::Wrong(format!("{address} has no metric {name}")))
}
