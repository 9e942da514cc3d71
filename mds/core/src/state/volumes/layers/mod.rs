//! Layers, and what is made of them: snapshots and clones.

pub(in crate::state) mod clone;
pub(in crate::state) mod group;
pub(in crate::state) mod layer;
pub(in crate::state) mod locks;
pub(in crate::state) mod merge;
pub(in crate::state) mod scheduled;
pub(in crate::state) mod snapshot;
