//! Where copies are placed, and how they move.

pub mod balance;
pub mod explain;
pub mod move_job;
pub mod plan;
pub mod site;
pub mod what_if;
