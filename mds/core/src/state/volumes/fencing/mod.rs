//! Which gateway has a volume and on what terms, and how the others are fenced.

pub(in crate::state) mod activity;
pub(in crate::state) mod attachment;
pub(in crate::state) mod barrier;
pub(in crate::state) mod lineage;
pub(in crate::state) mod mode;
pub(in crate::state) mod span;
pub(in crate::state) mod terms;
