//! Arguments of `ashlar data-path`.

use clap::{Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub enum DataPathCommand {
    /// Whether OSDs demand capabilities and TLS
    Status,
    /// Turn mutual TLS to and between OSDs on or off; volumes stay in use
    Tls {
        /// What it is to be
        state: TlsState,
    },
    /// Sign capabilities with the next key now; after three rotations no key of today is valid
    RotateKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TlsState {
    On,
    Off,
}
