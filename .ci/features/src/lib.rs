//! Cargo chooses a crate's features from the packages on its command line, so `cargo test -p CRATE` would rebuild dependencies that
//! `cargo test --workspace` has already built. Every package therefore has this empty crate as a dev-dependency, and this crate
//! depends on all third-party crates of the workspace. Builds without tests, and users of our libraries, never see it.
//!
//! `cli/tests/dependencies.rs` fails when the manifest of this crate misses a dependency or a feature.
