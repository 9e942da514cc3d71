//! Attachments that any host may use although no operator has asked for that.

use crate::exposure::{OpenAttachment, Protocol};
use crate::text::count;
use crate::{Code, Problem, Snapshot};

pub(super) fn check(snapshot: &Snapshot) -> Vec<Problem> {
    let Some(found) = &snapshot.findings.open_attachments else { return Vec::new() };
    let mut problems: Vec<Problem> = found.first.iter().map(problem).collect();
    if found.more > 0 {
        let what = format!("every host can also use {}", count(found.more, "further attachment"));
        let problem = Problem::new(Code::AttachmentOpen, "", what)
            .means("any machine that reaches their gateways can read their data")
            .advice("close the attachments that are named, and the next ones are listed");
        problems.push(problem);
    }
    problems
}

fn problem(open: &OpenAttachment) -> Problem {
    let OpenAttachment { name, gateway, protocol, read_only, .. } = open;
    let access = if *read_only { "read" } else { "read and overwrite" };
    let advice = match protocol {
        Protocol::Nbd => "give it an access list, and add `--allow ADDRESS` for each client on another host",
        Protocol::Iscsi | Protocol::Nvme => {
            "give it a secret when its hosts can pause; they are disconnected, and need the commands that are printed"
        }
    };
    Problem::new(Code::AttachmentOpen, name, format!("{name} is open to every host over {protocol} at {gateway}"))
        .means(format!("anyone who reaches the gateway can {access} it"))
        .advice(advice)
        .command(open.closing_command())
}
