//! Deleting volumes, and the bin that keeps some of them.

use super::name;
use ashlar_types::{DurationError, Name, parse_duration};
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Volume name
    #[arg(value_parser = name)]
    pub name: Name,
    /// Also delete the volume's snapshots; they follow it into the bin
    #[arg(long)]
    pub snapshots: bool,
    /// Time to keep the volume in the bin, such as 12h or 7d [default: the pool's setting]
    #[arg(long, value_name = "TIME", value_parser = retention, allow_hyphen_values = true)]
    pub defer: Option<u64>,
    /// Delete permanently, bypassing the bin
    #[arg(long, conflicts_with = "defer")]
    pub now: bool,
    /// Delete permanently and overwrite every block that the volume ever used
    #[arg(long, conflicts_with = "defer")]
    pub secure: bool,
    /// Return before the wipe has finished; `ashlar wipe list` shows its progress
    #[arg(long, requires = "secure")]
    pub no_wait: bool,
}

#[derive(Debug, Subcommand)]
pub enum BinCommand {
    /// List the volumes in the bin
    List,
    /// Restore a volume and its snapshots
    Restore {
        /// Name or ID of a volume in the bin
        #[arg(value_name = "NAME|ID")]
        volume: String,
        /// Name for the restored volume [default: its previous name]
        #[arg(long, value_parser = name)]
        name: Option<Name>,
    },
    /// Delete volumes in the bin permanently, with their snapshots
    Purge(PurgeArgs),
}

#[derive(Debug, Args)]
pub struct PurgeArgs {
    /// Name or ID of a volume in the bin
    #[arg(value_name = "NAME|ID", required_unless_present_any = ["all", "expired"], conflicts_with_all = ["all", "expired"])]
    pub volume: Option<String>,
    /// Purge all volumes
    #[arg(long, conflicts_with = "expired")]
    pub all: bool,
    /// Purge expired volumes now, without waiting for the purge window
    #[arg(long)]
    pub expired: bool,
    /// Also overwrite every block that the volumes ever used
    #[arg(long)]
    pub secure: bool,
    /// Return before the wipe has finished; `ashlar wipe list` shows its progress
    #[arg(long, requires = "secure")]
    pub no_wait: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum SpanError {
    #[error(transparent)]
    Unreadable(#[from] DurationError),
    #[error("{0:?} is too long: the time can be at most {DAYS_MAX}d")]
    Long(String),
}

/// As the metadata service has it; here, so that a pool isn't made before its time is refused.
const DAYS_MAX: u64 = 3650;

/// Reads a duration with a unit, or `0`, as seconds.
pub fn retention(text: &str) -> Result<u64, SpanError> {
    let seconds = parse_duration(text)?;
    if seconds <= DAYS_MAX * 24 * 60 * 60 { Ok(seconds) } else { Err(SpanError::Long(text.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::super::{CommandLine, first_paragraph};
    use super::*;
    use clap::Parser;

    fn mistake(line: &str) -> String {
        first_paragraph(&CommandLine::try_parse_from(line.split(' ')).expect_err(line).to_string())
    }

    #[test]
    fn the_spellings_that_scripts_use_are_understood() {
        for line in [
            "ashlar volume delete v --defer 7d",
            "ashlar volume delete v --snapshots --defer 90s --json",
            "ashlar volume delete v --now --snapshots",
            "ashlar pool create p --replicas 3 --bin-retention 7d",
            "ashlar pool set p --bin-retention 12h",
            "ashlar pool set p --bin-retention 0",
            "ashlar bin list --json",
            "ashlar bin restore v",
            "ashlar bin restore vol.3 --name w",
            "ashlar bin purge v",
            "ashlar bin purge --all",
            "ashlar bin purge --expired --json",
        ] {
            CommandLine::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn times_have_a_unit() {
        let spans = ["0", "1s", "2m", "1h30m", "1w"].map(|text| retention(text).expect("a time"));
        assert_eq!(spans, [0, 1, 120, 5400, 7 * 86_400]);
        assert!(retention("1").is_err() && retention("3650d").is_ok());
        assert!(retention("3651d").expect_err("too long").to_string().contains("at most 3650d"));
    }

    #[test]
    fn mistakes_make_one_clear_line() {
        assert!(
            mistake("ashlar volume delete v --defer 7")
                .contains("\"7\" is not a time; write it as 90s, 30m, 12h or 7d")
        );
        assert!(mistake("ashlar volume delete v --defer -7d").contains("\"-7d\" is not a time"));
        assert!(mistake("ashlar volume delete v --defer 7d --now").contains("--now"));
        assert!(mistake("ashlar pool set p").contains("--bin-retention"));
        assert!(mistake("ashlar pool set p --bin-retention soon").contains("\"soon\" is not a time"));
        assert!(mistake("ashlar bin purge").contains("<NAME|ID>"));
        assert!(mistake("ashlar bin purge v --all").contains("--all"));
        assert!(mistake("ashlar bin restore").contains("<NAME|ID>"));
        assert!(mistake("ashlar bin restore v --name a@b").contains("a name takes letters"));
    }
}
