//! Pools and their settings.

pub(in crate::state) mod pool;
pub(in crate::state) mod pool_delete;
pub(in crate::state) mod pool_plan;
pub(in crate::state) mod redundancy;
pub(in crate::state) mod scope;
pub(in crate::state) mod split;
pub(in crate::state) mod stretch;
