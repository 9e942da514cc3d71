//! Daemons that run on two machines at once, as those of a cloned host do.

use super::work::first_few;
use crate::text::name_some;
use crate::{Code, Problem, Snapshot};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Returns one problem for each pair of machines.
pub(super) fn check(snapshot: &Snapshot) -> Vec<Problem> {
    let mut pairs: BTreeMap<(IpAddr, IpAddr), Vec<&str>> = BTreeMap::new();
    for (daemon, found) in &snapshot.findings.duplicates {
        for twin in &found.twins {
            pairs.entry((found.address, *twin)).or_default().push(daemon.as_str());
        }
    }
    first_few(pairs.into_iter(), |((first, twin), daemons)| {
        let what = format!("the machines at {first} and {twin} both run {}", name_some(daemons.iter()));
        Problem::new(Code::DaemonDuplicated, twin, what)
            .means(format!(
                "one is a clone of the other; the one at {twin} is kept out for now, but can take over, with the \
                 guests' volumes, if the one at {first} is down or cut off for 10 s"
            ))
            .advice(format!(
                "power off the clone, and do not revoke or remove the host, because the original has the same \
                 certificates; if the clone is the one at {first}, it may have taken volumes from the original's \
                 guests, so then follow \"Cloned hosts\" in docs/guide/hosts.md"
            ))
    })
}
