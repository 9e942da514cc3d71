//! Disk images, from and to disks of a cluster: what the command line and the volume API have in common.
//! `source` reads images that nobody vouches for, `fill` writes one to a disk, `drain` reads a disk, `qcow2::Layout` makes a qcow2 image of what it reads.
//! A thread reads the image, tasks move the pieces, with so many under way that the slower side is busy and memory stays bounded.

#![forbid(unsafe_code)]

mod drain;
mod fill;
mod identify;
mod piece;
mod qcow2;
mod rbd_diff;
mod source;

pub use drain::{Drain, drain};
pub use fill::{AtMargin, Before, fill};
pub use identify::{Compression, Layer};
pub use piece::{Content, PIECE_BYTES, Piece, WINDOW, split_zeroes};
pub use qcow2::Layout;
pub use rbd_diff::{DiffError, DiffEvent, DiffHeader, DiffParser};
pub use source::{Diffs, Expect, Input, Options, Source, SourceError, Watch};

use ashlar_types::BlockError;
use std::fmt;
use tokio::task::JoinError;

/// About how much of a disk is asked at a time.
const EXTENTS_BYTES: u64 = 1 << 30;

/// Why a copy between an image and a disk ended early.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("at byte {offset}")]
    Volume { offset: u64, source: BlockError },
    #[error(transparent)]
    NoRoom(#[from] ashlar_client::Shortage),
    /// Whoever was to take the pieces has ended, and knows why.
    #[error("the receiver of the data has stopped")]
    Unwanted,
    #[error("internal error")]
    Task(#[from] JoinError),
}

/// The formats of disk images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageFormat {
    Raw,
    Qcow2,
    Vmdk,
    Vhd,
    Vhdx,
    Vdi,
}

impl fmt::Display for ImageFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ImageFormat::Raw => "raw",
            ImageFormat::Qcow2 => "qcow2",
            ImageFormat::Vmdk => "vmdk",
            ImageFormat::Vhd => "vhd",
            ImageFormat::Vhdx => "vhdx",
            ImageFormat::Vdi => "vdi",
        })
    }
}
