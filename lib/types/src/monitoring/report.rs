//! The report that every daemon sends to the leader once a second.

use super::{DaemonId, Load};
use crate::BootId;
use serde::{Deserialize, Serialize};

pub const CERTIFICATES_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonReport {
    pub id: DaemonId,
    /// Differs for each process. An OSD sends the one that it has registered.
    pub boot: BootId,
    pub info: DaemonInfo,
    /// Milliseconds since 1970 by the daemon's clock.
    pub unix_ms: u64,
    /// An OSD's errors since its process started.
    pub media: MediaCounts,
    /// The verdict of `smartctl` on an OSD's disk, if there is one.
    pub smart_passed: Option<bool>,
    pub load: Option<Load>,
    /// Set in the last report of a daemon that shuts down cleanly. A metadata node sends no such report.
    pub is_stopping: bool,
    /// Whether the previous process ended cleanly, although it sent no last report. An OSD never sets it.
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub follows_clean_stop: bool,
}

impl DaemonReport {
    /// A report of a running daemon without errors or load.
    pub fn new(id: DaemonId, boot: BootId, info: DaemonInfo, unix_ms: u64) -> DaemonReport {
        let media = MediaCounts::default();
        DaemonReport {
            id,
            boot,
            info,
            unix_ms,
            media,
            smart_passed: None,
            load: None,
            is_stopping: false,
            follows_clean_stop: false,
        }
    }
}

/// The part of a report that rarely changes. It is stored, so that it is still known when the daemon is down.
/// Each text has at most 255 bytes and no control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonInfo {
    pub host: String,
    /// `HOST:PORT` of its service; empty if it has none.
    pub address: String,
    /// `HOST:PORT` of its metrics endpoint.
    pub metrics_address: Option<String>,
    pub version: String,
    pub certificates: Vec<CertificateInfo>,
}

impl DaemonInfo {
    /// The address in the last report of a gateway or an API instance that could not start.
    pub const NOT_STARTED: &str = "not started";

    pub fn has_failed_start(&self) -> bool {
        self.address == DaemonInfo::NOT_STARTED
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateInfo {
    /// Its purpose, such as `cluster`, `ca`, `https` or `nbd`.
    pub what: String,
    pub not_before: u64,
    pub not_after: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaCounts {
    pub repaired_blocks: u64,
    pub lost_blocks: u64,
    pub io_errors: u64,
}

impl MediaCounts {
    pub fn total(&self) -> u64 {
        self.repaired_blocks.saturating_add(self.lost_blocks).saturating_add(self.io_errors)
    }

    /// Applies `operation` to each pair of counts.
    #[must_use]
    pub fn combine(self, other: MediaCounts, operation: fn(u64, u64) -> u64) -> MediaCounts {
        MediaCounts {
            repaired_blocks: operation(self.repaired_blocks, other.repaired_blocks),
            lost_blocks: operation(self.lost_blocks, other.lost_blocks),
            io_errors: operation(self.io_errors, other.io_errors),
        }
    }
}
