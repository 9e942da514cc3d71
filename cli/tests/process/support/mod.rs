//! What several modules share beyond the test kit.

pub mod advice;
pub mod receivers;
pub mod sites;
