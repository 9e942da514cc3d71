//! Finds the daemons of this host that run a program or a library which has since been replaced, and restarts them.
//!
//! The names of units and programs come from systemd, and never from the cluster.

use crate::setup::systemd::run;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const AGENT: &str = "ashlar-agent";
const DEVICES: &str = "ashlar-devices";
const GATEWAY: &str = "ashlar-gateway";
/// Where systemd looks for a program that a unit names without a directory.
const SEARCH_PATH: [&str; 4] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"];
/// Package managers have `ldconfig` write this anew after they have installed a library.
const LIBRARY_CACHE: &str = "/etc/ld.so.cache";

#[derive(Debug, Default)]
pub struct Survey {
    /// The file that a restart of the agent would run.
    pub program: PathBuf,
    pub version: String,
    pub outdated: BTreeSet<String>,
}

/// Changes when a package replaces the program or a library.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Stamp([Option<(u64, i64, i64)>; 2]);

pub fn stamp(program: &Path) -> Option<Stamp> {
    let of = |path: &Path| std::fs::metadata(path).ok().map(|file| (file.ino(), file.ctime(), file.ctime_nsec()));
    Some(Stamp([Some(of(program)?), of(Path::new(LIBRARY_CACHE))]))
}

pub fn survey() -> Result<Survey, String> {
    let shown = run("systemctl", &["show", "ashlar-*.service", "--property=Id,MainPID,ExecStart"])?;
    let running = parse(&shown);
    let own = running.get(AGENT).ok_or("systemd does not run ashlar-agent")?;
    let program = resolve(own.1);
    let printed = run(&program.to_string_lossy(), &["--version"])?;
    let version = printed.split_whitespace().nth(1).ok_or("the installed program prints no version")?.to_owned();
    // The kernel appends " (deleted)" to the name of a file that was replaced.
    let is_outdated = |(pid, program): (u32, &str)| {
        let runs = std::fs::read_link(format!("/proc/{pid}/exe"));
        runs.is_ok_and(|runs| resolve(program).canonicalize().is_ok_and(|installed| installed != runs))
            || std::fs::read(format!("/proc/{pid}/maps"))
                .is_ok_and(|maps| has_replaced_code(&String::from_utf8_lossy(&maps)))
    };
    let outdated = running.iter().filter(|(_, unit)| is_outdated(**unit)).map(|(name, _)| (*name).to_owned()).collect();
    Ok(Survey { program, version, outdated })
}

/// Whether the text of `/proc/PID/maps` has code from a system library that was replaced. The packages keep needrestart
/// from restarting the daemons, so only an upgrade makes them load a security update.
fn has_replaced_code(maps: &str) -> bool {
    maps.lines().filter_map(|line| line.strip_suffix(" (deleted)")).any(|line| {
        let mut fields = line.split_whitespace();
        let is_code = fields.nth(1).is_some_and(|permissions| permissions.contains('x'));
        is_code && fields.nth(3).is_some_and(|path| path.starts_with("/usr/") || path.starts_with("/lib"))
    })
}

/// Returns the process and the program of each daemon that runs.
fn parse(shown: &str) -> BTreeMap<&str, (u32, &str)> {
    let is_daemon = |unit: &str| {
        [AGENT, DEVICES, GATEWAY, "ashlar-mds", "ashlar-api"].contains(&unit)
            || unit.strip_prefix("ashlar-osd@").is_some_and(|id| id.parse::<u32>().is_ok())
    };
    let units = shown.split("\n\n").filter_map(|block| {
        let value = |key: &str| block.lines().find_map(|line| line.strip_prefix(key));
        let unit = value("Id=")?.strip_suffix(".service").filter(|unit| is_daemon(unit))?;
        let pid = value("MainPID=")?.parse().ok().filter(|pid| *pid != 0)?;
        Some((unit, (pid, value("ExecStart={ path=")?.split(" ;").next()?)))
    });
    units.collect()
}

fn resolve(program: &str) -> PathBuf {
    let mut found = SEARCH_PATH.iter().map(|directory| Path::new(directory).join(program));
    found.find(|path| path.exists()).unwrap_or_else(|| program.into())
}

impl Survey {
    /// The outdated units among those that an order names. The device manager goes with the gateway.
    pub fn select(&self, ordered: &BTreeSet<String>) -> Vec<&str> {
        let is_ordered = |unit: &str| ordered.contains(if unit == DEVICES { GATEWAY } else { unit });
        self.outdated.iter().map(String::as_str).filter(|unit| *unit != AGENT && is_ordered(unit)).collect()
    }

    /// Ends this process soon, if it is outdated itself.
    pub fn restart_agent(&self) -> Result<(), String> {
        if !self.outdated.contains(AGENT) {
            return Ok(());
        }
        run("systemctl", &["try-restart", "--no-block", "--no-ask-password", AGENT]).map(drop)
    }
}

/// Starts no unit that is stopped. A gateway that refuses its restart in place keeps running.
pub fn restart(units: &[&str]) -> Result<(), String> {
    if units.contains(&GATEWAY) {
        let reloaded = run("systemctl", &["reload", "--no-ask-password", GATEWAY]);
        reloaded.map_err(|_| format!("the gateway refused to restart in place; see `journalctl -u {GATEWAY}`"))?;
    }
    let others: Vec<&str> = units.iter().copied().filter(|unit| *unit != GATEWAY).collect();
    if others.is_empty() {
        return Ok(());
    }
    run("systemctl", &[&["try-restart", "--no-ask-password"], &others[..]].concat()).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_daemons_are_found() {
        let block = |id: &str, pid: u32| {
            format!("MainPID={pid}\nExecStart={{ path=/usr/bin/ashlar ; argv[]=ashlar x ; pid=0 }}\nId={id}.service\n")
        };
        let units = [("ashlar-osd@3", 7), ("ashlar-mds", 0), ("ashlar-smart", 8), ("ashlar-osd@x", 9), ("sshd", 10)];
        let shown = units.map(|(id, pid)| block(id, pid)).join("\n");
        assert_eq!(parse(&shown), BTreeMap::from([("ashlar-osd@3", (7, "/usr/bin/ashlar"))]));
    }

    #[test]
    fn a_replaced_library_is_found_but_no_deleted_data() {
        let has = |permissions: &str, file: &str| {
            has_replaced_code(&format!(
                "7f10-7f20 rw-p 00000000 00:00 0\n7f20-7f30 {permissions} 00026000 fe:00 131   {file}\n"
            ))
        };
        assert!(has("r-xp", "/usr/lib/x86_64-linux-gnu/libssl.so.3 (deleted)"));
        assert!(has("r-xp", "/lib64/libc.so.6 (deleted)"));
        assert!(!has("r-xp", "/usr/lib/x86_64-linux-gnu/libssl.so.3"));
        assert!(!has("r--p", "/usr/lib/locale/locale-archive (deleted)"));
        assert!(!has("rwxs", "/memfd:guest memory (deleted)"));
    }

    #[test]
    fn an_order_reaches_only_outdated_daemons() {
        let set = |units: &[&str]| units.iter().map(|unit| (*unit).to_owned()).collect::<BTreeSet<_>>();
        let survey = Survey { outdated: set(&[AGENT, DEVICES, GATEWAY, "ashlar-osd@1"]), ..Survey::default() };
        assert_eq!(survey.select(&set(&["ashlar-osd@1", "ashlar-osd@2"])), ["ashlar-osd@1"]);
        assert_eq!(survey.select(&set(&[GATEWAY])), [DEVICES, GATEWAY]);
        assert!(survey.select(&set(&["sshd", "ashlar-*", "--force", AGENT, DEVICES, "ashlar-mds"])).is_empty());
    }
}
