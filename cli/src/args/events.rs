//! The history of state changes.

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
    /// Show only the events of this daemon, pool, host or job, such as osd.3
    #[arg(long, value_name = "NAME")]
    pub subject: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LowestSeverity {
    Info,
    Warning,
    Error,
}
