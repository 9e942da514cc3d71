//! The configurations of PGs, the rules by which they change, and scrubs.

pub(in crate::state) mod coded;
pub(in crate::state) mod complete;
pub(in crate::state) mod pg;
pub(in crate::state) mod pg_table;
pub(in crate::state) mod recovery;
pub(in crate::state) mod scrub;
pub(in crate::state) mod scrub_schedule;
pub(in crate::state) mod sites;
