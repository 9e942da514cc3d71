//! Tests of the scheduler against the real state machine of the metadata service.

mod calendar;
mod faults;
mod formats;
mod gateways;
mod locks;
mod mirrors;
mod moves;
mod protection;
mod runs;
mod tiering;
mod tiering_faults;
mod world;
