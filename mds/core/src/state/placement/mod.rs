//! Where data is kept: OSDs, pools and the configurations of their PGs.

pub(super) mod moves;
pub(super) mod osds;
pub(super) mod pgs;
pub(super) mod pools;
