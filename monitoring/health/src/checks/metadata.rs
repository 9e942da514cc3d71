//! The metadata service as a whole: a missing leader, and the age of the last backup.

use crate::leaders::Answer;
use crate::text::{DAY, join};
use crate::{Code, Leaderless, Probe, Problem};
use ashlar_types::monitoring::{MonitorStatus, Summary};
use ashlar_types::rounded_duration;

/// A week and a day, so that a weekly backup never raises the warning.
const BACKUP_AGE_MAX: u64 = 8 * DAY;
const BACK_UP: &str = "ashlar mds backup metadata.bak";

/// The leader that a node follows, unless this machine sees that it has ended or hangs.
fn leader_of<'a>(evidence: &'a Leaderless, node: &str) -> Option<&'a str> {
    let Answer::Leader(leader) = evidence.answers.get(node)? else { return None };
    let has_failed = evidence
        .nodes
        .iter()
        .any(|(address, probe)| address == leader && matches!(probe, Some(Probe::Refused | Probe::Hangs)));
    (!has_failed).then_some(leader.as_str())
}

pub(super) fn no_leader(evidence: &Leaderless) -> Problem {
    let nodes = &evidence.nodes;
    let what = format!("no metadata leader answers; tried {}", join(nodes.iter().map(|(address, _)| address)));
    let problem = Problem::new(Code::MdsNoLeader, "", what).error().command("ashlar doctor");
    let mut problem = match nodes.iter().find_map(|(node, _)| Some((node, leader_of(evidence, node)?))) {
        Some((node, leader)) => problem
            .means(format!(
                "the node at {node} names {leader} as its leader, so the cluster probably continues without this \
                 machine, whose volumes may hang meanwhile"
            ))
            .advice(format!(
                "check the network to {leader}, and run `ashlar health` on that host; while that node runs, do not \
                 take over or restore the metadata, which would split the cluster; if it does not run, bring back a \
                 majority of the metadata nodes"
            )),
        None => problem
            .means(
                "nothing can be created, attached or recovered; attached volumes hang if one of their OSDs has failed \
                 or cannot be reached",
            )
            .advice(
                "bring back a majority of the metadata nodes, and check the network to them and between them; if they \
                 are permanently lost, follow \"Restoring the metadata\" in docs/guide/recover.md, or with two sites \
                 \"Taking over without a witness\" in docs/guide/sites.md",
            ),
    };
    for (address, probe) in nodes {
        let (code, state, advice) = match probe {
            Some(Probe::Refused) => (Code::MdsDown, "does not listen", "check its log, and start it if it has ended"),
            Some(Probe::Hangs) => (Code::MdsHung, "is hung", "resume or restart its process"),
            Some(Probe::Responds) if leader_of(evidence, address).is_some() => (
                Code::MdsCutOff,
                "follows a leader that does not answer this machine",
                "check the network from this machine to the leader",
            ),
            Some(Probe::Responds) => (
                Code::MdsCutOff,
                match evidence.answers.get(address) {
                    Some(Answer::Leader(_) | Answer::NoLeader) => "runs, but has no leader",
                    Some(Answer::Revoked) => "runs, but refuses this host as revoked",
                    None => "runs, but does not say whether it has a leader",
                },
                "check its log, its clock, its certificate and the other nodes",
            ),
            Some(Probe::Unreachable) | None => {
                (Code::MdsDown, "is unreachable or hung", "check its host, its process and the network")
            }
        };
        let node = Problem::new(code, address, format!("the metadata node at {address} {state}"));
        problem.absorb(node.means("it serves no requests of this machine").advice(advice));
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
            Some(_) => format!("the last backup of the metadata is {} old", rounded_duration(age)),
            None => format!("the metadata has not been backed up for at least {}", rounded_duration(age)),
        };
        Problem::new(Code::MetadataBackupStale, "", what)
            .means("if all metadata nodes are lost, so is the record of every volume and snapshot that no backup has")
            .advice(format!(
                "run `{BACK_UP}` now and `{SCHEDULE}` for the future, and keep the files outside the cluster"
            ))
            .command(BACK_UP)
    })
}
