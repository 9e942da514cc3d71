//! The history of state changes.

use super::log_filter::LogFilterArgs;
use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Keep running and print events as they occur; with --json, one object per line
    #[arg(long)]
    pub follow: bool,
    /// Number of past events to show
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub last: usize,
    /// Lowest severity to show
    #[arg(long, value_enum, default_value = "info")]
    pub severity: LowestSeverity,
    #[command(flatten)]
    pub filter: LogFilterArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LowestSeverity {
    Info,
    Warning,
    Error,
}
