//! Which way a command takes, and what of it the API can express.

use super::TenantError;
use crate::args::{Command, CommandLine};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory};

/// Commands with their options. What is not named is refused, so an option that is added later can't be ignored.
pub const OFFERED: [(&str, &[&str]); 14] = [
    ("volume create", &["size", "type", "timeout"]),
    ("volume clone", &["count", "name-template", "first", "timeout"]),
    ("volume list", &[]),
    ("volume show", &[]),
    ("volume extend", &["size"]),
    ("volume set", &["size", "timeout"]),
    ("volume delete", &["snapshots", "now"]),
    ("volume attach", &["nbd", "iscsi", "initiator", "nvme", "host-nqn", "dhchap", "read-only"]),
    ("volume detach", &[]),
    ("snapshot create", &["timeout"]),
    ("snapshot list", &[]),
    ("snapshot show", &[]),
    ("snapshot delete", &[]),
    ("snapshot revert", &[]),
];
const DIRECTLY: &str = "an operator can run it directly on the cluster, without --api and $ASHLAR_API";

/// Whether it goes through the API. `switch`: `$ASHLAR_API`.
pub fn is_chosen(line: &CommandLine, switch: &str) -> Result<bool, TenantError> {
    match (line.global.api, line.global.cluster.is_some()) {
        (true, true) => Err(TenantError::TwoWays),
        (true, false) => Ok(true),
        (false, false) if matches!(line.command, Command::Volume(_) | Command::Snapshot(_)) => match switch {
            "1" => Ok(true),
            "" | "0" => Ok(false),
            value => Err(TenantError::Switch { value: value.to_owned() }),
        },
        (false, _) => Ok(false),
    }
}

/// By what was typed, not by values: `--provision thin` is the default, and still more than the API can promise.
pub fn check(mut given: &ArgMatches) -> Result<(), TenantError> {
    let mut root = CommandLine::command();
    root.build();
    let (mut command, mut words) = (&root, Vec::new());
    while let Some((word, below)) = given.subcommand() {
        command = command.find_subcommand(word).expect("it was parsed as one");
        given = below;
        words.push(word);
    }
    let what = words.join(" ");
    let Some((_, options)) = OFFERED.iter().find(|(name, _)| *name == what) else {
        return Err(TenantError::NotOffered { what, instead: DIRECTLY });
    };
    let typed = given.ids().filter(|id| given.value_source(id.as_str()) == Some(ValueSource::CommandLine));
    let typed = typed.filter_map(|id| command.get_arguments().find(|arg| arg.get_id() == id));
    let mut typed = typed.filter(|arg| !arg.is_global_set()).filter_map(|arg| arg.get_long());
    let Some(option) = typed.find(|option| !options.contains(option)) else { return Ok(()) };
    let instead = match option {
        "pool" | "provision" | "shared" => "the volume type determines this setting: use `volume create --type`",
        _ => DIRECTLY,
    };
    Err(TenantError::NotOffered { what: format!("{what} --{option}"), instead })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn the_command_line_counts_before_the_environment() {
        for (line, switch, chosen) in [
            ("ashlar volume list", "", Some(false)),
            ("ashlar volume list", "0", Some(false)),
            ("ashlar snapshot list", "1", Some(true)),
            ("ashlar volume list", "yes", None),
            ("ashlar volume list --api", "0", Some(true)),
            ("ashlar volume list --cluster h:1", "1", Some(false)),
            ("ashlar --api volume list --cluster h:1", "", None),
            ("ashlar status", "1", Some(false)),
        ] {
            let parsed = CommandLine::try_parse_from(line.split(' ')).expect(line);
            assert_eq!(is_chosen(&parsed, switch).ok(), chosen, "{line} with {switch:?}");
        }
    }

    #[test]
    fn what_the_api_cannot_express_is_refused_by_name() {
        let checked = |line: &str| check(&CommandLine::command().try_get_matches_from(line.split(' ')).expect(line));
        checked("ashlar --api volume set v --size 1G --timeout 5 --json").expect("offered");
        for (line, named) in [
            ("ashlar status", "`status`"),
            ("ashlar volume tree", "`volume tree`"),
            ("ashlar volume create v --size 1G --provision thin", "`volume create --provision`"),
            ("ashlar volume set v --size 1G --shrink", "`volume set --shrink`"),
            ("ashlar volume delete v --secure", "`volume delete --secure`"),
            ("ashlar snapshot revert v@s --force", "`snapshot revert --force`"),
        ] {
            let text = checked(line).expect_err(line).to_string();
            assert!(text.starts_with(named), "{text}");
        }
    }
}
