//! Arguments of `ashlar data-path`.

use clap::{Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub enum DataPathCommand {
    /// Show whether OSDs require capabilities and TLS
    Status,
    /// Choose which connections to OSDs use mutual TLS; volumes stay in use
    Tls {
        /// New TLS state
        state: TlsState,
    },
    /// Rotate the capability signing key; three rotations invalidate all current keys
    RotateKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TlsState {
    /// Those that leave a host, as by default
    BetweenHosts,
    /// All, even within a host
    On,
    /// None
    Off,
}
