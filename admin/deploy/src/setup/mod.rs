//! The steps that `init`, `join`, `mds add` and `osd create` share. Each step can be repeated, so running an interrupted
//! command again finishes it.

pub mod address;
pub mod dashboard;
pub mod enrol;
pub mod first_start;
pub mod hosts;
pub mod invitations;
pub mod join_attempt;
mod json_file;
pub mod mds;
pub mod osd_journal;
pub mod plan;
pub mod services;
pub mod systemd;
