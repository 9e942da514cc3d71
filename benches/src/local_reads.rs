//! `ashlar-bench local-reads`: the network traffic and the rates of reads on a host that holds a copy of the data.
//!
//! Three storage hosts, which are network namespaces, hold one copy each. fio reads over NBD from a gateway on the
//! first, with each value of the gateway's `read_from` in turn.

use crate::client::{CHECKED_BYTES, Client, Fio};
use crate::cluster::set_config_key;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::measure::{Kind, RAW_UNUSED, nbd_device};
use crate::noise::median;
use crate::process::check_running;
use crate::progress;
use crate::report::markdown;
use crate::sample::{Sample, Summary};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_test_kit::hosts::{Cluster, Host, Network, wait_until};
use ashlar_test_kit::process::{self, Daemon};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

const READER: Host = Host::Storage(1);
const VOLUME: &str = "reads";

#[derive(Debug)]
pub struct Shape<'a> {
    pub kinds: &'a [Kind],
    pub rounds: u32,
    pub time: Duration,
}

#[derive(Debug, Serialize)]
pub struct Line {
    job: &'static str,
    read_from: &'static str,
    /// All that the reader's host sent and received, including headers and heartbeats.
    pub network_bytes_per_byte: f64,
    #[serde(flatten)]
    summary: Summary,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, network: Network, shape: &Shape) -> Result<Vec<Line>, BenchError> {
    if !(CHECKED_BYTES..=settings.osd_bytes).contains(&settings.volume_bytes) {
        let least = CHECKED_BYTES >> 20;
        return Err(BenchError::Wrong(format!("--volume-size must be between {least}MiB and --osd-size")));
    }
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, 6, settings.osd_bytes, RAW_UNUSED)?;
    let paths: Vec<_> = disks.osds.iter().map(|disk| disk.path.clone()).collect();
    let cluster = Cluster::new(network, &settings.ashlar, &disks.folder, &paths)?;
    cluster.ask(&format!("volume create {VOLUME} --size {}", settings.volume_bytes))?;
    let uri = ashlar_ops::nbd_uri::unix(&cluster.folder_of(READER).join("nbd.sock").to_string_lossy(), VOLUME);
    let mut fio = Fio::new(sandbox, &nbd_device(&uri), settings.volume_bytes);
    let mut measured: BTreeMap<(usize, &str), Vec<(Sample, f64)>> = BTreeMap::new();
    let mut policies = ["primary", "local"];
    let keep = sandbox.len();
    for round in 1..=shape.rounds {
        for policy in policies {
            progress::say(&format!("round {round} of {}: read_from = {policy}", shape.rounds));
            let gateway = start_gateway(sandbox, &cluster, policy)?;
            sandbox.run(&mut cluster.on_host(READER, &format!("volume attach {VOLUME} --gateway {READER}")))?;
            if measured.is_empty() {
                fio.fill()?;
            }
            fio.check_data()?;
            let daemons = daemons(&cluster);
            for (index, kind) in shape.kinds.iter().enumerate() {
                let before = network_bytes(&gateway)?;
                let sample = fio.sample(kind, shape.time, &daemons)?;
                let bytes_read = sample.requests * u64::from(kind.request_bytes);
                let traffic = (network_bytes(&gateway)? - before) as f64 / bytes_read as f64;
                measured.entry((index, policy)).or_default().push((sample, traffic));
            }
            cluster.ask(&format!("volume detach {VOLUME}"))?;
            sandbox.clean_to(keep);
        }
        policies.reverse();
    }
    let (mut lines, mut cells) = (Vec::new(), Vec::new());
    for ((index, read_from), rounds) in measured {
        let (samples, traffic): (Vec<Sample>, Vec<f64>) = rounds.into_iter().unzip();
        let (kind, summary, traffic) = (&shape.kinds[index], Summary::of(samples), median(&traffic));
        let names = vec![kind.name.to_owned(), read_from.to_owned(), format!("{traffic:.3}")];
        cells.push([names, summary.cells(kind)].concat());
        lines.push(Line { job: kind.name, read_from, network_bytes_per_byte: traffic, summary });
    }
    println!("\n3 hosts with 2 OSDs each on {}; medians of {} × {:?}", disks.description, shape.rounds, shape.time);
    let header = [&["job", "`read_from`", "network bytes per byte"], &Summary::HEADER[..]].concat();
    print!("\n{}", markdown(&header, cells));
    Ok(lines)
}

fn start_gateway(sandbox: &Sandbox, cluster: &Cluster, policy: &str) -> Result<Daemon, BenchError> {
    let [config, log] = ["gateway.toml", "gateway.log"].map(|name| cluster.folder_of(READER).join(name));
    set_config_key(&config, "read_from", &format!("\"{policy}\""))?;
    let gateway = sandbox.start("gateway", cluster.on_host(READER, "gateway --config").arg(config), &log)?;
    wait_until("the reader's gateway serves", || {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        Ok((!text.contains("serving") && check_running(&gateway, &log).is_ok()).then_some(text))
    })?;
    check_running(&gateway, &log).map(|()| gateway)
}

/// The daemons of all hosts. The accounting needs unique names.
fn daemons(cluster: &Cluster) -> Vec<Daemon> {
    let all = Host::ALL.into_iter().flat_map(|host| process::marked("ASHLAR_CLUSTER", &cluster.folder_of(host)));
    all.map(|daemon| Daemon { name: daemon.pid.to_string(), ..daemon }).collect()
}

/// Bytes received and sent so far by the host that the daemon runs on.
fn network_bytes(daemon: &Daemon) -> Result<u64, BenchError> {
    let path = format!("/proc/{}/net/dev", daemon.pid);
    let text = std::fs::read_to_string(&path).map_err(BenchError::file("read", &path))?;
    parse_net_dev(&text).ok_or_else(|| BenchError::Wrong(format!("{path} has no counters for eth0")))
}

/// proc(5): eight counters for each direction, of which the first is bytes.
fn parse_net_dev(text: &str) -> Option<u64> {
    let counters = text.lines().find_map(|line| line.trim_start().strip_prefix("eth0:"))?;
    let counter = |index| counters.split_whitespace().nth(index)?.parse::<u64>().ok();
    Some(counter(0)? + counter(8)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_counts_both_directions_and_leaves_out_loopback() {
        let loopback = "    lo: 900 9 0 0 0 0 0 0 900 9 0 0 0 0 0 0\n";
        assert_eq!(parse_net_dev(&format!("{loopback}  eth0:4000 3 0 0 0 0 0 0 200 2 0 0 0 0 0 0\n")), Some(4200));
        assert_eq!(parse_net_dev(loopback), None);
        assert_eq!(parse_net_dev("eth0: 4000 3"), None);
    }
}
