//! Work that takes a while: flattening, imports, migration and shrinking.

pub(in crate::state) mod arrival;
pub(in crate::state) mod copy_size;
pub(in crate::state) mod cutover;
pub(in crate::state) mod job;
pub(in crate::state) mod migrate;
pub(in crate::state) mod shrink;
pub(in crate::state) mod sources;
