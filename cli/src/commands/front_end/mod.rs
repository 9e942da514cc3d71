//! Attachments, and the gateways, targets and devices that serve them.

pub mod access;
pub mod attach;
pub mod attach_list;
pub mod detach;
pub mod device;
pub mod gateway;
pub mod host_list;
pub mod iscsi;
pub mod nvme;
mod targets;
