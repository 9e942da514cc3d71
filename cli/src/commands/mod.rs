//! The admin commands: each asks the metadata service and says the answer to people or to programs.
//!
//! There is a directory for each subject. The files beside them serve several subjects.

mod barrier;
pub mod cluster;
pub mod diagnostics;
pub mod front_end;
pub mod image;
pub mod job;
pub mod layout;
pub mod monitoring;
pub mod osd;
pub mod pool;
mod prompt;
pub mod protect;
mod rename;
pub mod security;
pub mod snapshot;
pub mod time;
pub mod volume;
