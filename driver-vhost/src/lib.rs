//! vhost-user-blk: a front end over [`ashlar_types::BlockDevice`]. `protocol` says what a virtio block request means and does no I/O;
//! `ring` takes requests out of a guest's memory and returns them, without system calls; `server` has the socket and the event
//! descriptors. None of them knows anything of the cluster.
//!
//! Clauses with numbers are those of Virtio 1.2; those with titles are of QEMU's `docs/interop/vhost-user.rst`. As there, "front end" means
//! the hypervisor's process in this package. Why it is built so: docs/internals/gateway.md#vhost-user.

pub mod protocol;
pub mod ring;
mod server;
#[cfg(test)]
mod tests;

pub use protocol::Serial;
pub use server::{Disk, Export, Handover, OpenFuture, Parked, Patience, Peer, Threads};
