//! Arguments of `ashlar data-path`.

use clap::{Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub enum DataPathCommand {
    /// Show whether OSDs require capabilities and TLS
    Status,
    /// Turn mutual TLS to and between OSDs on or off; volumes stay in use
    Tls {
        /// New TLS state
        state: TlsState,
    },
    /// Rotate the capability signing key; three rotations invalidate all current keys
    RotateKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TlsState {
    On,
    Off,
}
