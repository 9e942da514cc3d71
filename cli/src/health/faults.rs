//! Problems that the view doesn't show: networks that are cut in part, slow OSDs, metadata nodes that are missing.

use super::{Problem, join};
use ashlar_types::OsdId;
use ashlar_types::control::MdsNode;
use ashlar_types::recovery::Fault;
use ashlar_types::view::ClusterView;
use std::collections::{BTreeMap, BTreeSet};

/// One problem for each host or pair of hosts, since that is where networks are mended.
pub fn of_osds(faults: &[(OsdId, Fault)], view: &ClusterView) -> Vec<Problem> {
    let host = |osd: OsdId| view.osds.get(&osd).map_or("?", |info| info.host.as_str());
    let mut cuts: BTreeMap<(&str, Option<&str>), BTreeSet<OsdId>> = BTreeMap::new();
    let mut slow = Vec::new();
    for (osd, fault) in faults.iter().copied() {
        match fault {
            Fault::Slow => slow.push(slow_osd(osd, host(osd))),
            Fault::CutFromGateway => cuts.entry((host(osd), None)).or_default().extend([osd]),
            Fault::CutFrom(peer) => {
                let (a, b) = (host(osd), host(peer));
                cuts.entry((a.min(b), Some(a.max(b)))).or_default().extend([osd, peer]);
            }
        }
    }
    let cuts = cuts.into_iter().map(|((host, other), osds)| cut(host, other, &join(&Vec::from_iter(osds))));
    cuts.chain(slow).collect()
}

fn cut(host: &str, other: Option<&str>, osds: &str) -> Problem {
    match other {
        None => Problem {
            what: format!("a gateway can't reach {osds} on host {host}"),
            means: "other OSDs serve the data instead; where there is no other copy, that gateway's requests are \
                    blocked"
                .into(),
            what_to_do: format!("check cables, routes and firewalls between the gateways and {host}"),
        },
        Some(other) => Problem {
            what: format!("OSDs on hosts {host} and {other} can't reach each other: {osds}"),
            means: "OSDs that can reach both hosts take over; where there is no such OSD, placement groups are \
                    missing a copy"
                .into(),
            what_to_do: format!("check cables, routes and firewalls between {host} and {other}, in both directions"),
        },
    }
}

fn slow_osd(osd: OsdId, host: &str) -> Problem {
    Problem {
        what: format!("{osd} on host {host} is slow: most writes take five times as long as on its peers"),
        means: "other OSDs serve its reads; writes still wait for it, unless their pool can spare a copy".into(),
        what_to_do: format!(
            "check the disk's latency with `ashlar perf`; if the disk is slow, run `ashlar osd drain {}` and \
             replace it",
            osd.0
        ),
    }
}

pub fn of_metadata_nodes(nodes: &[MdsNode]) -> impl Iterator<Item = Problem> + '_ {
    let voters = || nodes.iter().filter(|node| node.votes);
    let spare = voters().filter(|node| node.heard).count().saturating_sub(voters().count() / 2 + 1);
    nodes.iter().filter(|node| !node.heard).map(move |node| Problem {
        what: format!("the metadata leader gets no response from {} at {}", node.id, node.address),
        means: match spare {
            0 => {
                "everything works; if another metadata node fails, nothing can be created, attached or recovered".into()
            }
            _ => format!("everything works; the metadata service tolerates the failure of {spare} more of its nodes"),
        },
        what_to_do: format!(
            "start the node, or check its network; if it is permanently lost, add another node, then run `ashlar \
             mds remove {}`",
            node.id.0
        ),
    })
}

pub fn without_leader(tried: &[String]) -> Problem {
    Problem {
        what: format!("no metadata leader answers; tried {}", tried.join(", ")),
        means: "attached volumes work until an OSD fails; nothing can be created, attached or recovered".into(),
        what_to_do: "start a majority of the metadata nodes, and check the network to them and between them; if \
                     they are permanently lost, use `ashlar mds restore` (see docs/recover.md)"
            .into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::layout::FailureDomain;

    #[test]
    fn a_cut_between_two_hosts_is_one_problem() {
        let view = crate::placement::tests::view(&["a", "a", "b"], 2, FailureDomain::Host);
        let cut = |a, b| (OsdId(a), Fault::CutFrom(OsdId(b)));
        let problems = of_osds(&[(OsdId(1), Fault::Slow), cut(1, 3), cut(3, 1), cut(3, 2)], &view);
        assert_eq!(problems[0].what, "OSDs on hosts a and b can't reach each other: osd.1, osd.2, osd.3");
        assert!(problems.len() == 2 && problems[1].what_to_do.contains("osd drain 1"), "{problems:?}");
    }
}
