//! Snapshots of several volumes at one moment.

use super::snapshot::SNAPSHOT_SECONDS;
use super::{TIMEOUT_SECONDS_MAX, name};
use ashlar_types::Name;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum SnapshotGroupCommand {
    /// Snapshot several volumes at the same point in time
    ///
    /// Each snapshot gets the name of the group. The volumes can stay in use.
    Create {
        /// Group name
        #[arg(value_parser = name)]
        name: Name,
        /// Comma-separated volume names
        #[arg(long, value_name = "A,B,...", required = true, value_delimiter = ',', value_parser = name)]
        volumes: Vec<Name>,
        /// Seconds to wait for the snapshots to become available
        #[arg(long, value_name = "SECONDS", default_value_t = SNAPSHOT_SECONDS, value_parser = super::seconds_in(0..=TIMEOUT_SECONDS_MAX))]
        timeout: u64,
    },
    /// List the snapshot groups
    List,
    /// Show the details of a snapshot group
    Show {
        /// Group name
        #[arg(value_parser = name)]
        name: Name,
    },
    /// Delete a group's remaining snapshots; refused while one is attached
    Delete {
        /// Group name
        #[arg(value_parser = name)]
        name: Name,
    },
}

#[cfg(test)]
mod tests {
    use super::super::{CommandLine, first_paragraph};
    use clap::Parser;

    fn mistake(line: &str) -> String {
        first_paragraph(&CommandLine::try_parse_from(line.split(' ')).expect_err(line).to_string())
    }

    #[test]
    fn the_spellings_that_scripts_use_are_understood() {
        for line in [
            "ashlar snapshot group create nightly --volumes a,b,c",
            "ashlar snapshot group create nightly --volumes a --volumes b --timeout 5 --json",
            "ashlar snapshot group list",
            "ashlar snapshot group show nightly --json",
            "ashlar snapshot group delete nightly",
        ] {
            CommandLine::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn mistakes_make_one_clear_line() {
        assert!(mistake("ashlar snapshot group create nightly").contains("--volumes <A,B,...>"));
        assert!(mistake("ashlar snapshot group create --volumes a,b").contains("<NAME>"));
        assert!(mistake("ashlar snapshot group create g --volumes a,,b").contains("name"));
        assert!(mistake("ashlar snapshot group create g --volumes a@s").contains("a name takes letters"));
        assert!(mistake("ashlar snapshot group create v@g --volumes a").contains("a name takes letters"));
        assert!(mistake("ashlar snapshot group show").contains("<NAME>"));
    }
}
