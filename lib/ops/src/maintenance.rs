//! Checks that a host's maintenance leaves the metadata service its majority. The service itself checks the data.

use ashlar_types::control::MdsNode;
use ashlar_types::view::ClusterView;

/// The hosts that are in maintenance.
pub fn hosts(view: &ClusterView) -> impl Iterator<Item = &String> {
    view.layout.iter().flat_map(|layout| layout.operations.maintenance.keys())
}

pub fn live_voters(nodes: &[MdsNode]) -> impl Iterator<Item = &MdsNode> {
    nodes.iter().filter(|node| node.votes && (node.heard || node.leads))
}

/// Whether `host` may begin or extend a maintenance. Nodes are not recorded by host, so `voters_on` returns how many
/// live voters a host may run, as far as the caller can know.
pub fn is_safe(view: &ClusterView, nodes: &[MdsNode], host: &str, voters_on: impl Fn(&str) -> usize) -> bool {
    if voters_on(host) == 0 || hosts(view).any(|other| other == host) {
        return true;
    }
    let lost = voters_on(host) + hosts(view).map(|other| voters_on(other)).sum::<usize>();
    live_voters(nodes).count().saturating_sub(lost) > nodes.iter().filter(|node| node.votes).count() / 2
}
