//! The file system that loses power, mounted through FUSE.

mod binary;
mod mounted;
mod support;
