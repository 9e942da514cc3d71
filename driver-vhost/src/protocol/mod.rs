//! The virtio block device (5.2) without I/O: what it says of itself, and what a request asks of a disk.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod config;
mod request;

pub use config::{Config, QUEUES_MAX, RING_EVENT_IDX};
pub use request::{Command, HEADER_BYTES, RANGE_BYTES, Request, Status};

/// The unit of all positions, whatever the block size is (5.2.6).
const SECTOR_BYTES: u64 = 512;

/// What a guest reads as the disk's serial number: ASCII, padded with zeroes (5.2.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serial(pub [u8; 20]);
