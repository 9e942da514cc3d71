//! Which OSDs are members of which PGs, and the moves that change it.

pub(in crate::state) mod influx;
pub(in crate::state) mod layout;
pub(in crate::state) mod locality;
pub(in crate::state) mod move_job;
pub(in crate::state) mod plan;
pub(in crate::state) mod planner;
