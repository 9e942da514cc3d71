//! `ashlar ca`: begins and steers a CA replacement. The metadata leader and the hosts' daemons carry it out.

use crate::cluster;
use crate::error::DeployError;
use crate::host::{credentials, recorded};
use crate::setup::hosts::record_founder;
use ashlar_trust::hosts::Host;
use ashlar_trust::replacement::{Phase, RECORD, Replacement, Succession};
use ashlar_trust::{Authority, Credentials, Role, unix_now};
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::monitoring::{DaemonKind, DaemonState, DaemonStatus, MonitorStatus};
use ashlar_wire_control::records::{self, Versioned};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::collections::BTreeSet;

/// The leader changes the record at every report, so a change by an operator may need several attempts.
const ATTEMPTS_MAX: usize = 100;

/// A host's credentials that a replacement shall not wait for: those of one role, or all.
#[derive(Clone, Debug)]
pub struct Skip {
    pub host: Name,
    pub role: Option<Role>,
}

/// Returns the latest replacement, finished or not.
pub async fn latest(control: &ControlClient) -> Result<Option<Replacement>, DeployError> {
    credentials(control).await?;
    Ok(read(control).await?.map(|record| record.value))
}

/// Begins a replacement. An unfinished one is kept, unless `restart` abandons it for another new CA.
pub async fn begin(control: &ControlClient, stolen: bool, restart: bool) -> Result<(), DeployError> {
    let own = credentials(control).await?;
    if !needs_new_ca(latest(control).await?.as_ref(), own, stolen, restart)? {
        return Ok(());
    }
    record_founder(control, own).await?;
    let certificates = if stolen { create_here(control, own).await? } else { control.create_authority().await? };
    update(control, |present| match present {
        Some(present) if present.certificates == certificates => Ok(present),
        Some(present) if !needs_new_ca(Some(&present), own, stolen, restart)? => Ok(present),
        _ => Ok(Replacement::begin(certificates.clone(), stolen.then(|| own.identity().name), unix_now())),
    })
    .await
}

fn needs_new_ca(
    latest: Option<&Replacement>,
    own: &Credentials,
    stolen: bool,
    restart: bool,
) -> Result<bool, DeployError> {
    let Some(present) = latest.filter(|present| !present.is_finished()) else {
        return if restart { Err(refusal("no replacement is in progress; leave out --restart")) } else { Ok(true) };
    };
    // After a theft, the new key is on one host until another metadata host has joined again.
    let has_one_copy = |origin: &Name| {
        let has_key = |(host, roles): (&Name, &BTreeSet<Role>)| host != origin && roles.contains(&Role::Mds);
        present.phase == Phase::Reissue && own.authority() == present.old_ca() && !present.done.iter().any(has_key)
    };
    let may_restart = present.phase == Phase::Trust || present.stolen.as_ref().is_some_and(has_one_copy);
    match (restart, stolen, present.stolen.is_some()) {
        (false, false, _) | (false, true, true) => Ok(false),
        _ if !may_restart => Err(refusal(
            "a replacement is in progress, and hosts use its CA already; finish it with `ashlar ca resume`, and then \
             begin another",
        )),
        (false, ..) => Err(refusal("a replacement without --stolen is in progress; add --restart to abandon it")),
        (true, false, true) => Err(refusal("the old CA's key is stolen; add --stolen")),
        (true, ..) => Ok(true),
    }
}

/// After a theft no connection can be trusted with the new key, so it is created where the command runs.
async fn create_here(control: &ControlClient, own: &Credentials) -> Result<Succession, DeployError> {
    let identity = own.identity();
    let is_local_node = |it: &DaemonStatus| it.id.kind == DaemonKind::Mds && it.info.host == identity.name.as_str();
    let has_node = daemons(control).await?.iter().any(|it| is_local_node(it) && it.state == DaemonState::Up);
    match Authority::find(own.path(), own.authority())? {
        Some(authority) if has_node => Ok(authority.create_successor(identity.cluster, own.path())?),
        _ => Err(refusal("--stolen creates the new key locally; run it on a host whose metadata node is up")),
    }
}

/// Stops waiting for `skips`, and with `clients_ready` for the API's clients.
pub async fn steer(control: &ControlClient, skips: &[Skip], clients_ready: bool) -> Result<(), DeployError> {
    if skips.is_empty() && !clients_ready {
        return Ok(());
    }
    let own = credentials(control).await?.identity().name;
    let (hosts, daemons) = (recorded(control).await?, daemons(control).await?);
    skips.iter().try_for_each(|skip| check_absent(skip, &own, &hosts, &daemons))?;
    let mut voters = cluster::mds_nodes(control).await?;
    voters.retain(|node| node.votes);
    update(control, |present| {
        let mut replacement = present.ok_or_else(|| refusal("no replacement is in progress"))?;
        if replacement.is_finished() {
            return Ok(replacement);
        }
        replacement.clients_ready |= clients_ready;
        for Skip { host, role } in skips {
            let roles = Role::ALL.into_iter().filter(|each| role.is_none_or(|role| role == *each));
            replacement.skipped.entry(host.clone()).or_default().extend(roles);
        }
        let is_skipped = |name: &str| {
            replacement.skipped.iter().any(|(host, roles)| host.as_str() == name && roles.contains(&Role::Mds))
        };
        let nodes = daemons.iter().filter(|it| is_skipped(&it.info.host)).filter_map(|it| it.id.mds());
        if nodes.filter(|id| voters.iter().any(|voter| voter.id == *id)).count() * 2 >= voters.len() {
            return Err(refusal(
                "without these hosts the metadata service would lose its majority; remove their nodes with `ashlar mds \
                 remove` first",
            ));
        }
        let origin = replacement.stolen.as_ref().filter(|_| replacement.phase == Phase::Trust);
        if let Some(origin) = origin.filter(|origin| is_skipped(origin.as_str())) {
            return Err(refusal(&format!(
                "only {origin} has the new CA's key; if it is lost, run `ashlar ca replace --stolen --restart` on \
                 another metadata host"
            )));
        }
        Ok(replacement)
    })
    .await
}

/// Refuses to skip credentials that are in use, because the last phase would lock their daemon out.
fn check_absent(skip: &Skip, own: &Name, hosts: &[Host], daemons: &[DaemonStatus]) -> Result<(), DeployError> {
    let Skip { host, role } = skip;
    if !hosts.iter().any(|known| known.name == *host) {
        return Err(DeployError::NotFound { what: format!("there is no host {host}; see `ashlar ca status`") });
    }
    let is_affected = |daemon: &&DaemonStatus| {
        let needed = match daemon.id.kind {
            DaemonKind::Mds => Role::Mds,
            DaemonKind::Osd => Role::Osd,
            DaemonKind::Gateway => Role::Gateway,
            DaemonKind::Api => Role::Api,
        };
        daemon.state == DaemonState::Up && daemon.info.host == host.as_str() && role.is_none_or(|role| role == needed)
    };
    let why = match daemons.iter().find(is_affected) {
        Some(daemon) => format!("{} runs there and would be locked out; stop it, or revoke the host", daemon.id),
        None if host == own && role.is_none_or(|role| role == Role::Admin) => "this command runs there".to_owned(),
        None => return Ok(()),
    };
    Err(DeployError::Precondition { what: format!("cannot go on without {host}: {why}") })
}

async fn update(
    control: &ControlClient,
    change: impl Fn(Option<Replacement>) -> Result<Replacement, DeployError>,
) -> Result<(), DeployError> {
    for _ in 0..ATTEMPTS_MAX {
        let hosts = recorded(control).await?;
        let (revision, present) = read(control).await?.map(|record| (record.revision, record.value)).unzip();
        let mut replacement = change(present)?;
        replacement.recount(&hosts);
        match records::change(control, records::put(RECORD, revision, &replacement)?).await {
            Err(
                ControlClientError::Refused(ControlError::Conflict(_) | ControlError::Undecided)
                | ControlClientError::Broken { .. },
            ) => {}
            changed => return Ok(changed.map(drop)?),
        }
    }
    Err(DeployError::Unavailable { what: "the record of the CA replacement keeps changing; try again".into() })
}

async fn read(control: &ControlClient) -> Result<Option<Versioned<Replacement>>, DeployError> {
    Ok(records::one(control, RECORD).await?)
}

async fn daemons(control: &ControlClient) -> Result<Vec<DaemonStatus>, DeployError> {
    Ok(control.call::<MonitorStatus>(ControlRequest::MonitorStatus).await?.daemons)
}

fn refusal(why: &str) -> DeployError {
    DeployError::Precondition { what: format!("cannot replace the CA: {why}") }
}
