//! What is kept after a deletion, and what is wiped.

pub(in crate::state) mod bin;
pub(in crate::state) mod expendable;
pub(in crate::state) mod undo;
pub(in crate::state) mod wipe;
pub(in crate::state) mod wipe_freed;
