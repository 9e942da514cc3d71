//! Volumes and their storage, and the work in progress on them.

pub(super) mod admit;
pub(super) mod backing;
pub(super) mod census;
pub(super) mod deletion;
pub(super) mod fencing;
pub(super) mod identity;
pub(super) mod jobs;
pub(super) mod layers;
pub(super) mod mirror;
pub(super) mod page;
pub(super) mod space;
pub(super) mod volume;
pub(super) mod volume_table;
