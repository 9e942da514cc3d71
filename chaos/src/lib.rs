//! The simulator: a whole cluster (metadata service, OSDs, clients, their disks, clocks and wires) in one thread, from one
//! number. It runs the very state machines that the daemons run, breaks everything around them, and checks what
//! clients saw. docs/internals/testing.md says how to use it.

pub mod aim;
pub mod clock;
mod faults;
pub mod features;
pub mod net;
pub mod plant;
pub mod queue;
pub mod run;
mod workload;
mod world;

pub use aim::{Aim, aims_for};
pub use plant::Plant;
pub use run::{Options, Reason, SeedReport, Summary, find_plant, run, run_seed};
pub use world::steps::Ambush;

/// The tests use the binary's allocator, with which seeds run faster.
#[cfg(test)]
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;
