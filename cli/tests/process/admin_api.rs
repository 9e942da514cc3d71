//! The administration API of a real cluster.

mod client;
mod cluster;
mod roles;
mod sessions;
mod volumes;
