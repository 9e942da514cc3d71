//! Tokens and client certificates for key servers that are about to expire.

use crate::text::utc;
use crate::{Code, Problem, Snapshot, sites};
use ashlar_types::rounded_duration;

pub(super) fn check(snapshot: &Snapshot) -> impl Iterator<Item = Problem> {
    snapshot.findings.key_credentials.iter().filter_map(|credential| {
        // A node that is down or removed cannot withdraw its finding.
        let node = snapshot.nodes.iter().find(|node| node.id == credential.node && node.heard)?;
        let (host, end) = (sites::host_of(snapshot, node.id), credential.expires_at);
        let when = match end.checked_sub(snapshot.monitor.now) {
            Some(left) => format!("expires in {}, at {}", rounded_duration(left), utc(end)),
            None => format!("expired at {}", utc(end)),
        };
        let what = format!("{} on {host}: {} {when}", node.id, credential.what);
        let problem = Problem::new(Code::KeyCredentialExpiring, node.id, what)
            .means("without it, encrypted volumes cannot be newly attached, backed up or moved while this node leads")
            .advice(
                "renew the token, or replace the file, which needs no restart; a new token needs the same policy, and \
                 a new certificate the same subject",
            )
            .on_host(host);
        Some(problem)
    })
}
