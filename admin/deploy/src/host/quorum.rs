//! `ashlar pool stretch --witness`: arranges for a witness, and for equally many metadata nodes in both sites.

use super::{Grant, add, list};
use crate::cluster;
use crate::error::DeployError;
use crate::setup::invitations::{Invited, LIFETIME};
use crate::setup::plan::{self, NODES_MAX};
use ashlar_health::Snapshot;
use ashlar_health::sites::{self, SURPLUS_NODES};
use ashlar_trust::Role;
use ashlar_trust::hosts::Host;
use ashlar_trust::plan::Plan;
use ashlar_types::records::RecordsChange;
use ashlar_types::{MdsId, Name};
use ashlar_wire_control::{ControlClient, records};
use std::collections::BTreeSet;

#[derive(Debug)]
pub struct Arranged {
    /// The witness unless it has joined, and a host of each site that has no metadata node.
    pub invited: Vec<Invited>,
    /// The leader removes these nodes when those hosts have joined.
    pub surplus: BTreeSet<MdsId>,
}

/// Refuses a witness that could not join. Changes nothing.
pub async fn check(control: &ControlClient, witness: &Name) -> Result<(), DeployError> {
    let (hosts, nodes) = (members(control).await?, cluster::mds_nodes(control).await?.len());
    let why = match hosts.iter().find(|host| host.name == *witness).or(hosts.iter().find(|host| host.is_witness)) {
        Some(host) if !host.is_witness => "it has other roles; choose a new machine outside both sites".to_owned(),
        Some(host) if host.name != *witness => format!("the cluster has the witness {}; omit --witness", host.name),
        None if nodes >= NODES_MAX => {
            format!(
                "the cluster has all {NODES_MAX} metadata nodes; run `ashlar mds remove` for one in the larger site"
            )
        }
        _ => return Ok(()),
    };
    Err(DeployError::Precondition { what: format!("cannot make {witness} the witness: {why}") })
}

/// The snapshot must show the two sites. Repeating this replaces the tokens that are still unused.
pub async fn arrange(control: &ControlClient, snapshot: &Snapshot, witness: &Name) -> Result<Arranged, DeployError> {
    let (hosts, view, mut grants) = (members(control).await?, &snapshot.view, Vec::new());
    // After a metadata restore, the witness is a member without a node.
    let has_node = snapshot.nodes.iter().any(|node| sites::is_witness(view, node.id));
    if !has_node || hosts.iter().all(|host| host.name != *witness) {
        grants.push((witness, Grant { witness: true, ..Grant::default() }));
    }
    // A node with an unknown zone may be the one that a site seems to lack. The health checks ask for its zone.
    let are_placed = snapshot.nodes.iter().all(|node| sites::is_outside(snapshot, node.id, &[]));
    for zone in sites::names(view).filter(|zone| are_placed && sites::nodes_in(snapshot, zone).is_empty()) {
        let is_here =
            |host: &&Host| host.roles.contains(&Role::Osd) && view.zone_of_host(host.name.as_str()) == Some(zone);
        let host = hosts.iter().filter(is_here).min_by_key(|host| !host.has_ca_key());
        // The roles that `init` gives a metadata host, since the surviving site must be able to move volumes.
        let grant = Grant { roles: Role::ALL.into(), takes_jobs: true, ..Grant::default() };
        grants.extend(host.map(|host| (&host.name, grant)));
    }
    if grants.iter().any(|(_, grant)| !grant.witness) {
        plan::update(control, Plan { mds_nodes: snapshot.nodes.len() + grants.len(), ..Plan::default() }).await?;
    }
    let mut invited = Vec::new();
    for (name, grant) in grants {
        invited.push(add(control, name, grant, LIFETIME).await?);
    }
    let surplus = sites::surplus_nodes(snapshot);
    let put = records::put(SURPLUS_NODES, None, &surplus)?.put;
    records::change(control, RecordsChange { put, ..RecordsChange::default() }).await?;
    Ok(Arranged { invited, surplus })
}

async fn members(control: &ControlClient) -> Result<Vec<Host>, DeployError> {
    Ok(list(control).await?.into_iter().filter(|host| !host.roles.is_empty()).collect())
}
