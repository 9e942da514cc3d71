//! Disk agents that have stopped taking the dashboard's tasks.

use super::file_under;
use crate::{Code, Problem, Snapshot};

pub(super) fn add(snapshot: &Snapshot, problems: &mut Vec<Problem>) {
    for host in &snapshot.findings.silent_agents {
        let problem = Problem::new(Code::AgentDown, host, format!("the disk agent on {host} is dead, hung or cut off"))
            .means("the dashboard cannot add or replace this host's disks; I/O is not affected")
            .advice(format!("unless it is busy with a slow disk, run `systemctl restart ashlar-agent` on {host}"))
            .command("journalctl -u ashlar-agent")
            .on_host(host);
        file_under(problems, problem, |cause, _| {
            matches!(cause.code, Code::SiteDown | Code::HostDown | Code::HostCutOff | Code::HostMaintenance)
                && cause.hosts.contains(host)
        });
    }
}
