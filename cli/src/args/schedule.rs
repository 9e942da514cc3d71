//! Scheduled snapshots, backups and tiering.

use super::job::{Rate, rate};
use super::lock::LockModeArg;
use super::{bin, name};
use ashlar_protect::schedule::new_name;
use ashlar_types::Name;
use clap::{ArgGroup, Args, Subcommand, ValueHint};

#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// Create a schedule of snapshots, backups, metadata backups or tiering
    ///
    /// A copy stays while any --keep option covers it. Volumes that have not changed are skipped.
    ///
    /// A tiering schedule moves idle volumes from --fast-pool to --cheap-pool, and back when they are in use. It covers
    /// all volumes of both pools, unless --volumes or --label selects some.
    #[command(
        group(ArgGroup::new("target").args(["volumes", "group", "pool", "label", "metadata", "fast_pool"]).required(true).multiple(true)),
        group(ArgGroup::new("timing").args(["every", "cron"]).required(true)),
        group(ArgGroup::new("keep").args(["keep_last", "keep_hourly", "keep_daily", "keep_weekly", "keep_monthly", "keep_yearly", "idle"]).required(true).multiple(true)),
    )]
    Create {
        /// Schedule name, with which the names of its snapshots begin
        #[arg(value_parser = new_name)]
        name: Name,
        /// Back the volumes up to the API's repository, instead of keeping snapshots
        #[arg(long)]
        backup: bool,
        /// Pool for the volumes that are in use; makes this a tiering schedule
        #[arg(long, value_name = "POOL", value_parser = name, requires_all = ["cheap_pool", "idle"], conflicts_with_all = ["backup", "metadata", "group", "pool"])]
        fast_pool: Option<Name>,
        /// Pool for the volumes that are idle
        #[arg(long, value_name = "POOL", value_parser = name, requires = "fast_pool")]
        cheap_pool: Option<Name>,
        #[command(flatten)]
        options: Box<ScheduleOptions>,
    },
    /// List the schedules
    List,
    /// Show a schedule, its volumes and its last run
    Show {
        /// Schedule name
        #[arg(value_parser = name)]
        name: Name,
    },
    /// Change a schedule's volumes, times, retention or tiering settings
    ///
    /// Omitted options keep their values; 0 turns a --keep option off. The next run applies the new retention.
    Set {
        /// Schedule name
        #[arg(value_parser = name)]
        name: Name,
        #[command(flatten)]
        options: Box<ScheduleOptions>,
    },
    /// Run a schedule now, in addition to its planned runs
    Run {
        /// Schedule name
        #[arg(value_parser = name)]
        name: Name,
        /// Wait for the run to finish, and exit with an error if it fails
        #[arg(long)]
        wait: bool,
    },
    /// Stop creating and deleting copies, or starting moves, until the schedule is resumed
    Pause {
        /// Schedule name
        #[arg(value_parser = name)]
        name: Name,
    },
    /// Resume a schedule, which runs once if it has missed any runs
    Resume {
        /// Schedule name
        #[arg(value_parser = name)]
        name: Name,
    },
    /// Delete a schedule, and keep its snapshots and backups
    Delete {
        /// Schedule name
        #[arg(value_parser = name)]
        name: Name,
        /// Also delete its snapshots, except those in use or locked
        #[arg(long)]
        snapshots: bool,
    },
}

#[derive(Debug, Default, PartialEq, Args)]
pub struct ScheduleOptions {
    /// Comma-separated volume names
    #[arg(long, alias = "volume", value_name = "A,B,...", value_delimiter = ',', value_parser = name)]
    pub volumes: Vec<Name>,
    /// Group to freeze at one instant: --volumes, or else a mirror, snapshot group or tenant's group
    #[arg(long, value_parser = name)]
    pub group: Option<Name>,
    /// Pool whose present and future volumes are covered
    #[arg(long, value_parser = name, conflicts_with_all = ["volumes", "group"])]
    pub pool: Option<Name>,
    /// Labels that select the volumes of each run, comma-separated or repeated; a volume must have all
    #[arg(long, value_name = "KEY[=VALUE]", conflicts_with_all = ["volumes", "group", "pool"])]
    pub label: Vec<String>,
    /// Back up the metadata to this directory on the metadata leader's host
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, conflicts_with_all = ["volumes", "group", "pool", "label"])]
    pub metadata: Option<String>,
    /// Interval, such as 15m, 6h or 1d; a new schedule runs at once
    #[arg(long, value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true)]
    pub every: Option<u64>,
    /// Cron expression with five fields, such as '30 2 * * MON-FRI', or a name such as @daily
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "every")]
    pub cron: Option<String>,
    /// IANA time zone of --cron and of the --keep options; UTC for a new schedule
    #[arg(long, value_name = "ZONE")]
    pub timezone: Option<String>,
    /// Keep the newest N copies of each volume
    #[arg(long, alias = "keep", value_name = "N", allow_negative_numbers = true)]
    pub keep_last: Option<u32>,
    /// Keep the newest copy of each of the last N hours that have one
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub keep_hourly: Option<u32>,
    /// Keep the newest copy of each of the last N days that have one
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub keep_daily: Option<u32>,
    /// Keep the newest copy of each of the last N weeks that have one
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub keep_weekly: Option<u32>,
    /// Keep the newest copy of each of the last N months that have one
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub keep_monthly: Option<u32>,
    /// Keep the newest copy of each of the last N years that have one
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub keep_yearly: Option<u32>,
    /// Time for which each run locks its snapshots or backups against deletion, such as 7d; 0 turns the lock off
    #[arg(long, value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true)]
    pub lock: Option<u64>,
    /// Mode of --lock; governance for a new lock
    #[arg(long, value_name = "MODE", value_enum)]
    pub lock_mode: Option<LockModeArg>,
    /// Confirm compliance locks, which nobody can lift or shorten
    #[arg(long)]
    pub accept_irreversible: bool,
    /// Read each volume's newest backup back in every run, before old ones expire
    #[arg(long)]
    pub verify: bool,
    /// Like --verify, but only when the volume's last verification is this old, such as 7d
    #[arg(long, value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true, conflicts_with = "verify")]
    pub verify_every: Option<u64>,
    /// Do not verify backups; the default for a new schedule
    #[arg(long, conflicts_with_all = ["verify", "verify_every"])]
    pub no_verify: bool,
    /// Time without I/O after which a tiering schedule moves a volume to the cheap pool, such as 30d
    #[arg(long, value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true)]
    pub idle: Option<u64>,
    /// Number of volumes that a tiering schedule moves at once; 2 for a new schedule
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub max_moves: Option<u32>,
    /// Write limit of each move in bytes per second, such as 50MiB; `none` for a new schedule
    #[arg(long, value_name = "SIZE", value_parser = rate, allow_hyphen_values = true)]
    pub rate: Option<Rate>,
}
