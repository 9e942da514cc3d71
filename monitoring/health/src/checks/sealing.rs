//! Metadata nodes that cannot open the secrets of a cluster with a witness.

use crate::{Code, Problem, Snapshot, sites};

pub(super) fn check(snapshot: &Snapshot) -> impl Iterator<Item = Problem> {
    snapshot.findings.sealing.iter().filter_map(|trouble| {
        // A node that is down or removed cannot withdraw its finding.
        let node = snapshot.nodes.iter().find(|node| node.id == trouble.node && node.heard)?;
        let host = sites::host_of(snapshot, node.id);
        let problem =
            Problem::new(Code::SealingKeyFailing, node.id, format!("{} on {host} {}", node.id, trouble.cause))
                .means("while this node leads without the key, the volumes that need it cannot be opened")
                .advice("start the other metadata nodes, or restore credentials/master-keys from its backup")
                .command("ashlar mds list")
                .on_host(host);
        Some(if node.leads { problem.error() } else { problem })
    })
}
