//! The store on a simulated disk, beside a model of it.

#[path = "../support/mod.rs"]
mod support;

mod crash;
mod damage;
mod hybrid;
mod lone_changes;
mod model;
mod rewrite;
mod scrub;
mod sizes;
mod space;
mod space_map;
mod splits;
mod wipe;
mod wipe_freed;
