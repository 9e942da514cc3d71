//! The cluster's volumes as exports of the NBD server.

mod clearances;
mod exports;
mod in_use;
mod pieces;

pub use clearances::Clearances;
pub use exports::Volumes;
pub use in_use::InUse;
