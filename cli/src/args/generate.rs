//! Arguments of `ashlar completion` and `ashlar generate`.

use clap::{Subcommand, ValueEnum};
use std::path::PathBuf;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
}

#[derive(Debug, Subcommand)]
pub enum GenerateCommand {
    /// Write the manual pages
    Man {
        /// Output directory, which is created if necessary
        directory: PathBuf,
    },
    /// Print the command reference, docs/reference/cli.md
    Reference,
}
