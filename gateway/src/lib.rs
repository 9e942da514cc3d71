//! The gateway daemon. It serves the volumes that are attached to its name over NBD, iSCSI, NVMe/TCP, vhost-user and ublk,
//! by connecting the front ends (`driver-*`) to `ashlar-client`.
//!
//! [`run`] runs a gateway inside any process. [`run_as_process`] owns the process, and so can also restart in place.
//! The public modules hold what a gateway and the commands that manage it must agree on.

#![forbid(unsafe_code)]

mod clients;
mod config;
mod error;
mod fd_store;
mod guests;
mod iscsi;
mod local_users;
mod metrics;
mod nbd;
mod nvme;
mod outage;
mod process;
mod serve;
mod size_pace;
mod targets;
mod ublk;
mod vhost;
mod vhost_migration;

pub mod chap_secret;
pub mod device_protocol;
pub mod disconnect;
pub mod report;
pub mod restart;
pub mod vhost_socket;

pub use config::{GatewayConfig, IscsiConfig, NbdTlsConfig, NvmeConfig, ProofConfig, ReadFrom, SOCKET_PATH_BYTES_MAX};
pub use error::GatewayError;
pub use metrics::report_stuck_copies;
pub use process::{run, run_as_process};
pub use serve::SHUTDOWN_TIME_MAX;
