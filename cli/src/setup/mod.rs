//! The steps that `init`, `join`, `mds add` and `osd create` share. Each step can be repeated, so running an interrupted
//! command again finishes it.

pub mod account;
pub mod address;
pub mod invitations;
pub mod join_attempt;
pub mod osd_journal;
pub mod plan;
pub mod services;
pub mod systemd;
