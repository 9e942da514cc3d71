//! Jobs: what gateways do for volumes in the background, and copies that move between OSDs.

use ashlar_types::{JobId, Name};
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List unfinished jobs
    List,
    /// Show the details of a job
    Show {
        /// Job ID, such as job.7 or 7
        #[arg(value_parser = job)]
        job: JobId,
    },
    /// Pause a job and keep its progress
    Pause {
        /// Job ID, such as job.7 or 7
        #[arg(value_parser = job)]
        job: JobId,
    },
    /// Resume a paused job
    Resume {
        /// Job ID, such as job.7 or 7
        #[arg(value_parser = job)]
        job: JobId,
    },
    /// Change the rate limit of a job
    Rate {
        /// Job ID, such as job.7 or 7
        #[arg(value_parser = job)]
        job: JobId,
        /// Limit in bytes per second (at least 1MiB), or `none`
        #[arg(value_parser = rate, allow_hyphen_values = true)]
        rate: Rate,
    },
    /// Cancel a job
    ///
    /// A volume job keeps the work already done, except that a migration deletes its copies of snapshots. An OSD or
    /// pool job restores the previous setting.
    Cancel {
        /// Job ID, such as job.7 or 7
        #[arg(value_parser = job)]
        job: JobId,
    },
}

/// Bytes a second, or as fast as it goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate(pub Option<u64>);

pub(super) fn rate(text: &str) -> Result<Rate, String> {
    match text {
        "none" => Ok(Rate(None)),
        _ => super::size(text).map(|rate| Rate(Some(rate))).map_err(|error| format!("{error}; or `none`")),
    }
}

fn job(text: &str) -> Result<JobId, &'static str> {
    let number = text.strip_prefix("job.").unwrap_or(text);
    number.parse().map(JobId).map_err(|_| "a job is named like job.7; `ashlar job list` lists them")
}

/// How a job is waited for.
#[derive(Clone, Copy, Debug, Args)]
pub struct JobArgs {
    /// Write limit in bytes per second, such as 50MiB [default: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = super::size, allow_hyphen_values = true)]
    pub rate: Option<u64>,
    /// Return once the job has started; `ashlar job list` shows its progress
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Args)]
pub struct FlattenArgs {
    /// Volume name
    #[arg(value_parser = super::name)]
    pub name: Name,
    #[command(flatten)]
    pub job: JobArgs,
}

#[derive(Debug, Args)]
pub struct MigrateArgs {
    /// Volume name
    #[arg(value_parser = super::name)]
    pub name: Name,
    /// Destination pool; name the current pool to resume a cancelled migration, or to become local in a local pool
    #[arg(long, value_parser = super::name)]
    pub pool: Name,
    /// Provisioning mode in the destination pool [default: unchanged]
    #[arg(long, value_name = "MODE")]
    pub provision: Option<super::ProvisionArg>,
    #[command(flatten)]
    pub job: JobArgs,
}

#[derive(Debug, Args)]
pub struct PoolMigrateArgs {
    /// Pool name
    #[arg(value_parser = super::name)]
    pub name: Name,
    /// Destination pool
    #[arg(long, value_name = "POOL", value_parser = super::name)]
    pub to: Name,
    #[command(flatten)]
    pub job: JobArgs,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_named_with_and_without_their_prefix() {
        assert_eq!((job("job.7"), job("7")), (Ok(JobId(7)), Ok(JobId(7))));
        for text in ["", "job.", "7.", "vol.7", "-1"] {
            assert!(job(text).is_err(), "{text}");
        }
    }
}
