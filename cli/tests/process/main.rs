//! Real daemons, real clients: each test runs its own `ashlar up` in its own folder, with ports that nobody else has, and stops
//! every process it started, also when it fails. A test whose tools are missing says so and passes.

mod support;
mod wipe_freed;
mod wipes;

mod api;
mod api_kills;
mod audit;
mod backups;
mod bad_input;
mod bin;
mod clients;
mod clone_data;
mod clones;
mod crash;
mod damaged;
mod data_path;
mod differences;
mod gateways;
mod golden;
mod groups;
mod hosts;
mod images;
mod iscsi;
mod iscsi_discovery;
mod iscsi_fight;
mod iscsi_host;
mod iscsi_paths;
mod jobs;
mod lifecycle;
mod mds_members;
mod modes;
mod nbd_hostile;
mod perf;
mod placement;
mod policies;
mod production;
mod provision;
mod restore;
mod same_host;
mod scrub;
mod shrinks;
mod snapshots;
mod tenants;
mod unattended;
mod upgrade;
