//! The administration API of a real cluster.

mod client;
mod cluster;
mod roles;
mod schedules;
mod sessions;
mod volumes;
