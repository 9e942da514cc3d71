//! Everything that the cluster knows of one host, and the checks that come before the host leaves.

use crate::cluster;
use crate::error::DeployError;
use crate::setup::hosts::{assignments, generation};
use ashlar_health::text::name_some;
use ashlar_trust::Role;
use ashlar_trust::hosts::{HOSTS, Host};
use ashlar_types::control::{ControlRequest, MdsNode};
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonState, MonitorStatus, Mute};
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{MdsId, Name, OsdId, PgId};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::records::{self, Versioned};
use std::collections::BTreeSet;

pub struct Inventory {
    pub name: Name,
    /// `None` if the host never joined, as in a cluster without TLS, or was removed.
    pub record: Option<Versioned<Host>>,
    /// See [`generation`].
    pub generation: u64,
    pub osds: Vec<OsdId>,
    pub nodes: Vec<MdsId>,
    pub gateways: BTreeSet<String>,
    /// The gateways and API instances that are monitored.
    pub front_ends: Vec<DaemonId>,
    pub running: BTreeSet<DaemonId>,
    /// This field and the following ones describe the whole cluster.
    pub view: ClusterView,
    pub all_nodes: Vec<MdsNode>,
    pub mutes: Vec<Mute>,
    /// The metadata nodes whose host is not known.
    unplaced: Vec<MdsId>,
}

impl Inventory {
    pub async fn take(control: &ControlClient, name: &Name) -> Result<Inventory, DeployError> {
        let hosts: Vec<Versioned<Host>> = records::all(control, HOSTS).await?;
        let record = hosts.iter().find(|kept| kept.value.name == *name).cloned();
        let is_host = |other: &str| hosts.iter().any(|kept| kept.value.name.as_str() == other);
        let generation = generation(control, name).await?;
        let (view, assigned) = (cluster::view(control).await?, assignments(control).await?);
        let monitor: MonitorStatus = control.call(ControlRequest::MonitorStatus).await?;
        let all_nodes = cluster::mds_nodes(control).await?;
        let own = name.as_str();

        let osds = view.osds.values().filter(|osd| assigned.get(&osd.id).unwrap_or(&osd.host) == own);
        let osds: Vec<OsdId> = osds.map(|osd| osd.id).collect();
        let mut running: BTreeSet<DaemonId> =
            osds.iter().filter(|id| view.osds[*id].up).map(|id| DaemonId::from(*id)).collect();
        // A gateway that has a host's name belongs to that host, whichever host it reports.
        let has_gateway = |gateway: &str, host: &str| gateway == own || (host == own && !is_host(gateway));
        let registered = ashlar_ops::gateway::list(control).await?.into_iter();
        let mut gateways: BTreeSet<String> =
            registered.filter(|it| has_gateway(&it.name, &it.host)).map(|it| it.name).collect();
        // The node of a renamed host reports the old name until it is restarted.
        let may_have_node = record.is_some() || generation == 0;
        let (mut nodes, mut unplaced, mut front_ends) = (Vec::new(), Vec::new(), Vec::new());
        for daemon in monitor.daemons {
            let (id, host) = (daemon.id, daemon.info.host);
            match id.kind {
                DaemonKind::Mds if host == own && may_have_node => nodes.extend(id.mds()),
                DaemonKind::Mds if !is_host(&host) => {
                    unplaced.extend(id.mds());
                    continue;
                }
                DaemonKind::Gateway if has_gateway(&id.name, &host) => {
                    gateways.insert(id.name.clone());
                    front_ends.push(id.clone());
                }
                DaemonKind::Api if host == own => front_ends.push(id.clone()),
                _ => continue,
            }
            if daemon.state == DaemonState::Up {
                running.insert(id);
            }
        }
        let (name, mutes) = (name.clone(), monitor.mutes);
        Ok(Inventory {
            name,
            record,
            generation,
            osds,
            nodes,
            gateways,
            front_ends,
            running,
            view,
            all_nodes,
            mutes,
            unplaced,
        })
    }

    pub fn is_empty(&self) -> bool {
        self.record.is_none()
            && self.osds.is_empty()
            && self.nodes.is_empty()
            && self.gateways.is_empty()
            && self.front_ends.is_empty()
            && !self.is_in_maintenance()
    }

    pub fn is_in_maintenance(&self) -> bool {
        self.view.layout.as_ref().is_some_and(|layout| layout.operations.maintenance.contains_key(self.name.as_str()))
    }

    pub fn refusal(&self, verb: &str, why: &str) -> DeployError {
        DeployError::Precondition { what: format!("cannot {verb} {}: {why}", self.name) }
    }

    pub async fn check_detached(&self, control: &ControlClient, verb: &str) -> Result<(), DeployError> {
        // A volume can also be attached to a gateway that has never registered.
        for gateway in self.gateways.iter().map(String::as_str).chain([self.name.as_str()]) {
            let attached = ashlar_ops::gateway::attachments(control, gateway).await?;
            if !attached.is_empty() {
                let why = format!(
                    "its gateway has volumes attached ({}); detach them, or move each with `ashlar volume attach NAME \
                     --gateway OTHER --force`",
                    name_some(attached.iter().map(|attachment| &attachment.name))
                );
                return Err(self.refusal(verb, &why));
            }
        }
        Ok(())
    }

    /// Refuses unless the metadata service keeps its majority without this host.
    pub fn check_quorum(&self, verb: &str) -> Result<(), DeployError> {
        let may_run_node = self.record.as_ref().is_some_and(|kept| kept.value.roles.contains(&Role::Mds));
        if let Some(node) = self.unplaced.first().filter(|_| may_run_node && self.nodes.is_empty()) {
            let why = format!(
                "{node} has not reported its host, and may be on this one; start or restart that node, or run `ashlar \
                 mds remove {}`",
                node.0
            );
            return Err(self.refusal(verb, &why));
        }
        if keeps_majority(&self.all_nodes, &self.nodes) {
            return Ok(());
        }
        let why = "the metadata service would lose its majority; start the nodes that are down, or add one with \
                   `ashlar mds add`";
        Err(self.refusal(verb, why))
    }

    pub fn osds_down(&self) -> Vec<OsdId> {
        self.osds.iter().copied().filter(|id| !self.view.osds[id].up).collect()
    }

    /// Refuses unless running OSDs have all the data of this host's OSDs that are down.
    pub fn check_data_survives(&self, verb: &str) -> Result<(), DeployError> {
        let down = self.osds_down();
        let endangered = endangered(&self.view, &down);
        if endangered.is_empty() {
            return Ok(());
        }
        let why = format!(
            "data would be lost, because no running OSDs have all of {}; start the OSDs that are down, or adopt the \
             disks of {} on another host with `ashlar osd adopt`. For disks that are lost, see docs/guide/recover.md",
            name_some(endangered.iter()),
            name_some(down.iter())
        );
        Err(self.refusal(verb, &why))
    }
}

fn keeps_majority(all: &[MdsNode], leaving: &[MdsId]) -> bool {
    let (voters, learners): (Vec<&MdsNode>, Vec<&MdsNode>) = all.iter().partition(|node| node.votes);
    let stays = |node: &&MdsNode| !leaving.contains(&node.id);
    let is_odd = voters.len() % 2 == 1;
    // A node that stands by takes the place of a voter.
    let successor = learners.into_iter().filter(stays).find(|node| node.heard && is_odd);
    let left: Vec<&MdsNode> = voters.into_iter().filter(stays).chain(successor).collect();
    left.iter().filter(|node| node.heard).count() * 2 > left.len()
}

/// The PGs that have a member among the OSDs that are `down`, and cannot be read from the running ones.
fn endangered(view: &ClusterView, down: &[OsdId]) -> Vec<PgId> {
    let is_endangered = |config: &&PgConfig| {
        let needed = view.code_of(config.pg.pool).map_or(1, |code| usize::from(code.data()));
        let running = config.in_sync.iter().filter(|id| view.osds.get(*id).is_some_and(|osd| osd.up)).count();
        running < needed && down.iter().any(|id| config.is_member(*id))
    };
    view.pgs.values().filter(is_endangered).map(|config| config.pg).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::view::OsdInfo;
    use ashlar_types::{BootId, Epoch, PoolId};

    #[test]
    fn a_node_leaves_only_if_a_majority_of_the_others_is_up() {
        // Voters that are up or down, and learners. The first node leaves.
        for (nodes, expected) in
            [("U", false), ("UL", true), ("UUU", true), ("DUU", true), ("UUD", false), ("UUDL", true)]
        {
            let node = |(id, kind): (u64, char)| MdsNode {
                id: MdsId(id),
                address: String::new(),
                votes: kind != 'L',
                leads: false,
                behind: 0,
                heard: kind != 'D',
                host: None,
            };
            let all: Vec<MdsNode> = (1..).zip(nodes.chars()).map(node).collect();
            assert_eq!(keeps_majority(&all, &[MdsId(1)]), expected, "{nodes}");
        }
    }

    #[test]
    fn a_replica_on_an_osd_that_is_down_does_not_count() {
        let (mut view, boot) = (ClusterView::default(), BootId(7));
        for id in [1, 2, 3].map(OsdId) {
            let (address, host) = (String::new(), id.to_string());
            view.osds.insert(id, OsdInfo { id, boot, up: id == OsdId(2), address, host, capacity: 1 << 30 });
        }
        let (pg, members) = (PgId { pool: PoolId(1), index: 0 }, vec![OsdId(1), OsdId(2)]);
        let (in_sync, primary) = (members.clone(), Some(OsdId(1)));
        let config = PgConfig { pg, epoch: Epoch(1), in_sync, primary, members, primary_boot: boot, min_size: 1 };
        view.pgs.insert(pg, config);
        assert!(endangered(&view, &[OsdId(1)]).is_empty());
        view.osds.values_mut().for_each(|osd| osd.up = false);
        assert_eq!(endangered(&view, &[OsdId(1)]), [pg]);
        assert!(endangered(&view, &[OsdId(3)]).is_empty(), "it is not a member");
    }
}
