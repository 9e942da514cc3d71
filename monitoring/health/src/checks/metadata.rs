//! The metadata service as a whole: a missing leader, and the age of the last backup.

use crate::text::{DAY, join, span};
use crate::{Code, Probe, Problem};
use ashlar_types::monitoring::{MonitorStatus, Summary};

/// A week and a day, so that a weekly backup never raises the warning.
const BACKUP_AGE_MAX: u64 = 8 * DAY;
const BACK_UP: &str = "ashlar mds backup metadata.bak";

pub(super) fn no_leader(nodes: &[(String, Option<Probe>)]) -> Problem {
    let what = format!("no metadata leader answers; tried {}", join(nodes.iter().map(|(address, _)| address)));
    let mut problem = Problem::new(Code::MdsNoLeader, "", what)
        .error()
        .means("attached volumes work until an OSD fails; nothing can be created, attached or recovered")
        .advice(
            "bring back a majority of the metadata nodes, and check the network to them and between them; if they \
             are permanently lost, follow \"Restoring the metadata\" in docs/guide/recover.md, or with two sites \
             \"Taking over without a witness\" in docs/guide/sites.md",
        )
        .command("ashlar doctor");
    for (address, probe) in nodes {
        let (code, state, advice) = match probe {
            Some(Probe::Refused) => (Code::MdsDown, "does not listen", "check its log, and start it if it has ended"),
            Some(Probe::Hangs) => (Code::MdsHung, "is hung", "resume or restart its process"),
            Some(Probe::Responds) => (
                Code::MdsCutOff,
                "runs, but has no leader",
                "check its log, its clock, its certificate and the other nodes",
            ),
            Some(Probe::Unreachable) | None => {
                (Code::MdsDown, "is unreachable or hung", "check its host, its process and the network")
            }
        };
        let node = Problem::new(code, address, format!("the metadata node at {address} {state}"));
        problem.absorb(node.means("it serves no requests").advice(advice));
    }
    problem
}

pub(super) fn outdated_backup(summary: &Summary) -> Option<Problem> {
    let more = summary.uncovered_count.saturating_sub(summary.uncovered.len() as u64);
    let names = join(&summary.uncovered) + &if more > 0 { format!(" and {more} more") } else { String::new() };
    (summary.uncovered_count > 0).then(|| {
        let what = format!("the last backup of the metadata is older than the key or the pool of {names}");
        Problem::new(Code::MetadataBackupStale, "", what)
            .means("if all metadata nodes are lost, so are these volumes; they depend on a new metadata backup")
            .advice(format!("run `{BACK_UP}`, and keep the file outside the cluster"))
            .command(BACK_UP)
    })
}

pub(super) fn stale_backup(monitor: &MonitorStatus) -> Option<Problem> {
    const SCHEDULE: &str =
        "ashlar schedule create metadata --metadata /var/lib/ashlar/metadata-backups --every 1h --keep-last 24";
    let age = monitor.now.saturating_sub(monitor.last_backup.or(monitor.recording_since)?);
    (age > BACKUP_AGE_MAX).then(|| {
        let what = match monitor.last_backup {
            Some(_) => format!("the last backup of the metadata is {} old", span(age)),
            None => format!("the metadata has not been backed up for at least {}", span(age)),
        };
        Problem::new(Code::MetadataBackupStale, "", what)
            .means("if all metadata nodes are lost, so is the record of every volume and snapshot that no backup has")
            .advice(format!(
                "run `{BACK_UP}` now and `{SCHEDULE}` for the future, and keep the files outside the cluster"
            ))
            .command(BACK_UP)
    })
}
