//! OSDs, their drives, and the maintenance of their hosts.

pub(in crate::state) mod abandon;
pub(in crate::state) mod hardware;
pub(in crate::state) mod operations;
pub(in crate::state) mod osd;
