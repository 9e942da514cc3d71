//! The administration API of a real cluster.

mod authority;
pub mod client;
mod cluster;
mod disks;
mod pools;
mod roles;
mod schedules;
mod sessions;
mod users;
mod volumes;
