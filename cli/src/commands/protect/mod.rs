//! Backups, mirrors and their schedules.

pub mod backup;
pub mod mds_backup;
pub mod mirror;
mod mirror_peer;
pub mod mirrored;
pub mod protection;
pub mod schedule;
mod volume_group;
