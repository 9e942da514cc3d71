//! Arguments of `ashlar agent`.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct AgentArgs {
    /// Whole disk or file that the dashboard may use; can be repeated [default: all disks of this host]
    #[arg(long, value_name = "PATH")]
    pub disk: Vec<PathBuf>,
    /// Exit when standard input is closed, so that the agent ends with the process that started it
    #[arg(long)]
    pub until_eof: bool,
}
