//! One OSD, in a cluster that the tests play.

#[path = "../support/mod.rs"]
mod support;

mod capabilities;
mod clones;
mod commits;
mod compares;
mod complete;
mod discards;
mod fills;
mod floor_digests;
mod host_space;
mod idle;
mod joins;
mod layers;
mod leases;
mod leaving;
mod many_pgs;
mod merge_batches;
mod merges;
mod paths;
mod perf;
mod relays;
mod repairs;
mod replica_reads;
mod reserved;
mod rollbacks;
mod shares;
mod splits;
mod stacks;
mod wipe_freed;
mod wipes;
