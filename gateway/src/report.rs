//! What a gateway tells of its clients, and `ashlar attach list` reads: JSON, which the metadata service passes on unread. Programs of
//! different versions meet here, so words are text and a new field needs a default.

use ashlar_types::daemon::CLIENTS_REPORT_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// A request is slow from this many milliseconds on.
pub const SLOW_MS: u64 = 100;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub clients: Vec<Client>,
    /// Clients for which there was no room.
    pub left_out: usize,
}

/// A connection, an iSCSI session or an NVMe controller.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Client {
    #[serde(flatten)]
    pub who: Who,
    pub connected_seconds: u64,
    pub in_flight: usize,
    /// Since it has connected, as are the next two.
    pub requests: u64,
    pub errors: u64,
    pub slow_requests: u64,
    /// The last so many, of which the next three are.
    pub window_ms: u64,
    pub read: Traffic,
    pub write: Traffic,
    /// Flushes, discards, zeroes and questions for extents. They move no bytes.
    pub other: Traffic,
    /// The oldest that are in flight, then the last that have ended.
    pub slow: Vec<SlowRequest>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Who {
    /// `VOLUME` or `VOLUME@SNAPSHOT`; over iSCSI and NVMe/TCP, the target's IQN.
    pub export: String,
    /// `nbd`, `iscsi`, `nvme`, `vhost-user` or `ublk`.
    pub protocol: String,
    pub peer: String,
    pub tls: bool,
}

/// Of requests that have completed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Traffic {
    pub iops: f64,
    pub bytes_per_second: u64,
    /// `None` if there were none.
    pub latency_us: Option<Latency>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    pub p50: u64,
    pub p99: u64,
    pub p999: u64,
    pub max: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowRequest {
    pub op: String,
    pub offset: u64,
    pub bytes: u64,
    /// So far, if it is in flight.
    pub took_ms: u64,
    /// `None`: it is in flight.
    pub ended_seconds_ago: Option<u64>,
    /// In the order in which they were first seen. By samples, so they add up to somewhat less than the whole.
    pub waited: Vec<Waited>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waited {
    #[serde(rename = "for")]
    pub what: String,
    pub ms: u64,
}

impl Report {
    /// Of as many as the metadata service keeps: first those with slow requests, then the busiest.
    pub fn encode(mut clients: Vec<Client>) -> Vec<u8> {
        /// For what stands around them.
        const FRAME_BYTES: usize = 64;
        let json = "our own structures have a JSON form";
        let iops = |client: &Client| client.read.iops + client.write.iops + client.other.iops;
        clients.sort_by(|a, b| a.slow.is_empty().cmp(&b.slow.is_empty()).then(iops(b).total_cmp(&iops(a))));
        let mut bytes = FRAME_BYTES;
        let fits = |client: &&Client| {
            bytes += serde_json::to_vec(client).expect(json).len() + 1;
            bytes <= CLIENTS_REPORT_BYTES_MAX
        };
        let kept = clients.iter().take_while(fits).count();
        let left_out = clients.drain(kept..).count();
        serde_json::to_vec(&Report { clients, left_out }).expect(json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_of_too_many_clients_keeps_those_that_matter_and_counts_the_rest() {
        let busy =
            |iops: u32| Client { read: Traffic { iops: iops.into(), ..Traffic::default() }, ..Client::default() };
        let slow = SlowRequest {
            op: "read".into(),
            offset: 0,
            bytes: 1,
            took_ms: 900,
            ended_seconds_ago: None,
            waited: vec![],
        };
        let stuck = Client { slow: vec![slow], ..busy(0) };
        let bytes = Report::encode((0..2000).map(busy).chain([stuck.clone()]).collect());
        assert!((CLIENTS_REPORT_BYTES_MAX - 1000..=CLIENTS_REPORT_BYTES_MAX).contains(&bytes.len()), "{}", bytes.len());
        let report: Report = serde_json::from_slice(&bytes).expect("a report");
        assert_eq!(report.clients[..2], [stuck, busy(1999)]);
        assert_eq!(report.clients.len() + report.left_out, 2001);
    }
}
