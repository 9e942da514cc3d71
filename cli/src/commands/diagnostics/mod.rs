//! Commands that examine or test a host or a cluster.

pub mod bench;
pub mod chaos;
pub mod chaos_run;
pub mod doctor;
pub mod support_bundle;
