//! `ashlar top`: the busiest volumes and OSDs, from the load that daemons report each second.

use super::perf::micros;
use crate::args::{TopArgs, TopOrder};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, print_raw};
use ashlar_types::control::ControlRequest;
use ashlar_types::format_bytes;
use ashlar_types::monitoring::{DaemonKind, DaemonLoad, IoLoad, Load, OpLoad};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

/// The most that the leader returns. It chooses by IOPS, so other orders need more than they show.
const VOLUMES_MAX: u32 = 1000;
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

#[derive(Debug, Serialize)]
struct Top {
    total: Rates,
    volumes: Vec<Row>,
    osds: Vec<Row>,
}

#[derive(Debug, Default, Serialize)]
struct Row {
    name: String,
    /// The hosts of a volume's gateways, or the host of an OSD.
    hosts: Vec<String>,
    #[serde(flatten)]
    rates: Rates,
}

#[derive(Debug, Default, Serialize)]
struct Rates {
    read: Rate,
    write: Rate,
    /// The mean number of requests that were waiting for a QoS limit.
    throttled: f64,
}

#[derive(Debug, Default, Serialize)]
struct Rate {
    iops: f64,
    bytes_per_second: f64,
    mean_latency_us: Option<f64>,
}

pub async fn run(control: &Control, args: &TopArgs, as_json: bool) -> Result<Output, CliError> {
    let is_live = !as_json && std::io::stdout().is_terminal();
    let redraws = is_live && args.times != Some(1) && std::env::var_os("TERM").is_some_and(|term| term != "dumb");
    for update in 0..args.times.unwrap_or(if is_live { u64::MAX } else { 1 }) {
        if update > 0 {
            tokio::time::sleep(Duration::from_secs(args.interval)).await;
        }
        let text = match fetch(control).await.map(|loads| Top::new(&loads, args.sort, args.limit.into())) {
            Ok(top) if as_json => crate::output::to_value(top).to_string(),
            Ok(top) => top.render(),
            // An outage is when people watch most closely.
            Err(CliError::Control(error @ ControlClientError::Unreachable { .. })) if is_live && update > 0 => {
                format!("{error}; still trying")
            }
            Err(error) => return Err(error),
        };
        let is_read = print_raw(&format!("{}{text}\n", if redraws { CLEAR_SCREEN } else { "" }));
        if !is_read.map_err(|source| CliError::System { what: "cannot write to standard output", source })? {
            break;
        }
    }
    Ok(Output::silent())
}

async fn fetch(control: &Control) -> Result<Vec<DaemonLoad>, CliError> {
    control.call(ControlRequest::LoadStatus { volumes_max: VOLUMES_MAX, volume: None }).await
}

impl Top {
    fn new(loads: &[DaemonLoad], order: TopOrder, limit: usize) -> Top {
        let (mut total, mut volumes, mut osds) = (Rates::default(), BTreeMap::new(), BTreeMap::new());
        for DaemonLoad { id, host, load } in loads {
            let add = |rows: &mut BTreeMap<String, Row>, name: String, io: &IoLoad| {
                let row = rows.entry(name.clone()).or_insert_with(|| Row { name, ..Row::default() });
                row.rates.add(load, io);
                if !row.hosts.contains(host) {
                    row.hosts.push(host.clone());
                }
            };
            if id.kind == DaemonKind::Osd {
                add(&mut osds, id.to_string(), &load.total);
            } else {
                total.add(load, &load.total);
                load.volumes.iter().for_each(|volume| add(&mut volumes, volume.name.clone(), &volume.io));
            }
        }
        let [volumes, osds] = [volumes, osds].map(|rows| {
            let mut rows: Vec<Row> = rows.into_values().collect();
            rows.sort_by(|a, b| b.rates.key(order).total_cmp(&a.rates.key(order)));
            rows.truncate(limit);
            rows
        });
        Top { total, volumes, osds }
    }

    fn render(&self) -> String {
        const COLUMNS: [&str; 7] = ["HOST", "READS/S", "READ/S", "R-LAT", "WRITES/S", "WRITTEN/S", "W-LAT"];
        let mut volumes = Table::new(&[&["VOLUME"][..], &COLUMNS, &["THROTTLED"]].concat());
        let rows = self.volumes.iter().map(|row| (row.name.as_str(), &row.hosts[..], &row.rates));
        for (name, hosts, rates) in [("(all)", &[][..], &self.total)].into_iter().chain(rows) {
            volumes.row(rates.cells(name, hosts).into_iter().chain([rates.throttled_share()]));
        }
        let mut osds = Table::new(&[&["OSD"][..], &COLUMNS].concat());
        self.osds.iter().for_each(|row| osds.row(row.rates.cells(&row.name, &row.hosts)));
        format!("{}\n{}", volumes.render(), osds.render())
    }
}

impl Rates {
    fn add(&mut self, window: &Load, io: &IoLoad) {
        self.read.add(window, io.read);
        self.write.add(window, io.write);
        self.throttled += window.per_second(io.throttled_micros) / 1e6;
    }

    fn key(&self, order: TopOrder) -> f64 {
        match order {
            TopOrder::Iops => self.read.iops + self.write.iops,
            TopOrder::Bytes => self.read.bytes_per_second + self.write.bytes_per_second,
            TopOrder::Latency => {
                self.read.mean_latency_us.unwrap_or(0.0).max(self.write.mean_latency_us.unwrap_or(0.0))
            }
        }
    }

    /// The part of the latency that is spent waiting for QoS limits.
    fn throttled_share(&self) -> String {
        if self.throttled == 0.0 {
            return "-".to_owned();
        }
        let share = self.throttled * 1e6 / (self.read.micros_per_second() + self.write.micros_per_second());
        format!("{:.0}%", 100.0 * share.min(1.0))
    }

    fn cells(&self, name: &str, hosts: &[String]) -> Vec<String> {
        let hosts = if hosts.is_empty() { "-".to_owned() } else { hosts.join(",") };
        let rates = [&self.read, &self.write].into_iter().flat_map(|rate| {
            let latency = rate.mean_latency_us.map_or_else(|| "-".to_owned(), micros);
            [format!("{:.0}", rate.iops), format_bytes(rate.bytes_per_second as u64), latency]
        });
        [name.escape_debug().to_string(), hosts].into_iter().chain(rates).collect()
    }
}

impl Rate {
    fn add(&mut self, window: &Load, more: OpLoad) {
        let micros = self.micros_per_second() + window.per_second(more.micros);
        self.iops += window.per_second(more.ops);
        self.bytes_per_second += window.per_second(more.bytes);
        self.mean_latency_us = (self.iops > 0.0).then(|| micros / self.iops);
    }

    fn micros_per_second(&self) -> f64 {
        self.iops * self.mean_latency_us.unwrap_or(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::monitoring::{DaemonId, VolumeLoad};

    fn gateway(window_ms: u64, volume: &str, [ops, bytes, micros]: [u64; 3]) -> DaemonLoad {
        let io = IoLoad { read: OpLoad { ops, bytes, micros }, ..IoLoad::default() };
        let volumes = vec![VolumeLoad { name: volume.into(), io, ..VolumeLoad::default() }];
        DaemonLoad {
            id: DaemonId::new(DaemonKind::Gateway, "g"),
            host: "h".into(),
            load: Load { window_ms, total: io, volumes },
        }
    }

    #[test]
    fn a_shared_volume_is_summed_over_its_gateways() {
        let top =
            Top::new(&[gateway(1000, "v", [30, 0, 3000]), gateway(2000, "v", [20, 0, 10_000])], TopOrder::Iops, 5);
        let [Row { rates: Rates { read, .. }, .. }] = &top.volumes[..] else { panic!("{top:?}") };
        assert_eq!((read.iops, read.mean_latency_us), (40.0, Some(200.0)));
    }

    #[test]
    fn the_order_decides_which_volumes_are_shown_but_not_the_total() {
        let loads =
            [gateway(1000, "many", [9, 1, 9]), gateway(1000, "large", [1, 9, 1]), gateway(1000, "slow", [1, 1, 5])];
        for (order, first) in [(TopOrder::Iops, "many"), (TopOrder::Bytes, "large"), (TopOrder::Latency, "slow")] {
            let top = Top::new(&loads, order, 1);
            assert_eq!((top.volumes.len(), top.volumes[0].name.as_str(), top.total.read.iops), (1, first, 11.0));
        }
    }
}
