//! Setting up a cluster and changing its hosts, metadata nodes, settings and version.

pub mod down;
pub mod enrol;
pub mod host;
pub mod maintenance;
pub mod mds;
pub mod settings;
pub mod up;
pub mod upgrade;
