//! `ashlar csi` over its socket, with a real cluster and the credential of a project's member.

mod cloud;
mod initiator;
mod interruptions;
mod plugin;
mod proxy;
mod publishing;
mod snapshots;
mod startup;
mod volumes;
