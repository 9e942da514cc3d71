//! The administration API of a real cluster.

pub mod client;
mod cluster;
mod disks;
mod roles;
mod schedules;
mod sessions;
mod volumes;
