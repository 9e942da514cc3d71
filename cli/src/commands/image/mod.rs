//! Moving disk images into and out of volumes.

pub mod export;
pub mod image_cache;
pub mod import;
pub mod live_import;
