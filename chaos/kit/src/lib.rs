//! What tests and benchmarks with real daemons share.
//!
//! [`Cluster`] is a cluster of `ashlar up` in a temporary directory, and [`hosts::Cluster`] is one of `init` and `join`
//! in network namespaces. The modules [`hosts`] and [`process`] return errors, because the benchmarks use them too.
//! The others are for tests, and panic.

#![forbid(unsafe_code)]

mod cluster;
pub mod history;
pub mod hosts;
pub mod iscsi;
pub mod nbd;
mod ports;
pub mod process;
mod programs;
pub mod rest;
mod values;
mod wait;

pub use self::cluster::{Cluster, Export, binary, pool_code, raw_bytes, usual_osds};
pub use self::history::History;
pub use self::nbd::Nbd;
pub use self::ports::{free_address, free_port, free_ports, reserve_usual_ports};
pub use self::programs::{Daemons, Ran, freeze, kill, missing, rounds, run, run_ok, signal, skipped, words};
pub use self::rest::Project;
pub use self::values::{MIB, names, says, text};
pub use self::wait::{Stop, eventually, wait_for_text, wait_until};
