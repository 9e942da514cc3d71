//! Keeps the records of [`ashlar_health::findings`] current.

pub(crate) mod agents;
pub(crate) mod exposure;
pub(crate) mod paths;
pub(crate) mod sealing;
pub(crate) mod twins;
