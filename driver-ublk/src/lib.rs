//! ublk: a block device of this host's kernel, over a [`BlockDevice`](ashlar_types::BlockDevice).
//!
//! The two halves run in different processes (docs/internals/gateway.md#ublk). [`Control`] creates, resumes and removes
//! devices, which needs `CAP_SYS_ADMIN`. A [`Server`] answers a device's requests, and needs only its open character
//! device.

mod control;
mod queue;
mod request;
mod server;

pub use control::{Control, DeviceState, Geometry, KernelDevice};
pub use queue::QueueShape;
pub use server::Server;
