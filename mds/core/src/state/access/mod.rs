//! Who may use the cluster, who owns what, and who did what.

pub(super) mod audit;
pub(super) mod capability;
pub(super) mod holders;
pub(super) mod owner;
pub(super) mod records;
