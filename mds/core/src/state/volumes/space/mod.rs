//! The space that volumes use and reserve.

pub(in crate::state) mod reserve;
pub(crate) mod usage;
