//! Tests of the scheduler against the real state machine of the metadata service.

mod calendar;
mod faults;
mod formats;
mod mirrors;
mod protection;
mod runs;
mod world;
