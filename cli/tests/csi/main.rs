//! `ashlar csi` over its socket, with a real cluster and the credential of a project's member.

#[allow(dead_code, unused_imports, reason = "shared with the process tests")]
#[path = "../process/support/mod.rs"]
mod support;

mod cloud;
mod initiator;
mod interruptions;
mod plugin;
mod proxy;
mod publishing;
mod snapshots;
mod startup;
mod volumes;
