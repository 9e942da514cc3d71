//! `ashlar host maintenance`.

use crate::args::MaintenanceCommand;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_deploy::cluster;
use ashlar_ops::maintenance;
use ashlar_trust::hosts::{HOSTS, Host};
use ashlar_trust::{Role, unix_now};
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::view::{ClusterView, OsdInfo};
use ashlar_wire_control::records::{self, Versioned};
use serde::Serialize;

/// A host and the state of its maintenance.
#[derive(Serialize)]
pub struct Maintenance {
    pub host: String,
    pub maintenance: bool,
    /// Seconds since 1970.
    pub expires_at: Option<u64>,
    pub osds: Vec<OsdId>,
    /// The number of PGs whose primary is on the host.
    pub primaries: usize,
}

impl Maintenance {
    fn of(view: &ClusterView, host: &str) -> Maintenance {
        let expires_at = view.layout.as_ref().and_then(|layout| layout.operations.maintenance.get(host).copied());
        let osds: Vec<OsdId> = osds_on(view, host).map(|osd| osd.id).collect();
        let primaries = view.pgs.values().filter(|pg| pg.primary.is_some_and(|osd| osds.contains(&osd))).count();
        Maintenance { host: host.to_owned(), maintenance: expires_at.is_some(), expires_at, osds, primaries }
    }

    /// The hosts that are in maintenance.
    pub fn all(view: &ClusterView) -> Vec<Maintenance> {
        maintenance::hosts(view).map(|host| Maintenance::of(view, host)).collect()
    }

    pub fn sentence(&self) -> String {
        match self.expires_at {
            Some(expiry) => format!("{} is in maintenance until {}.", self.host, utc(expiry)),
            None => format!("{} is not in maintenance.", self.host),
        }
    }
}

fn osds_on<'a>(view: &'a ClusterView, host: &'a str) -> impl Iterator<Item = &'a OsdInfo> {
    view.osds.values().filter(move |osd| osd.host == host)
}

pub async fn run(control: &Control, command: MaintenanceCommand) -> Result<Output, CliError> {
    let view = control.view().await?;
    match command {
        MaintenanceCommand::Enter { host, seconds, force } => {
            let records = records_if_known(control, &view, &host).await?;
            if !force {
                check_majority(control, &view, &records, &host).await?;
            }
            enter(control, host, seconds).await
        }
        MaintenanceCommand::Exit { host } => {
            records_if_known(control, &view, &host).await?;
            exit(control, host).await
        }
        MaintenanceCommand::List => Ok(list(&view)),
    }
}

/// Returns the records of all joined hosts. The first host may have none, nor have those of a cluster without TLS.
async fn records_if_known(control: &Control, view: &ClusterView, host: &str) -> Result<Vec<Versioned<Host>>, CliError> {
    let records: Vec<Versioned<Host>> = records::all(control.client(), HOSTS).await?;
    let state = Maintenance::of(view, host);
    if state.maintenance || !state.osds.is_empty() || records.iter().any(|record| record.value.name.as_str() == host) {
        return Ok(records);
    }
    Err(CliError::NotFound { what: format!("host {host:?} does not exist; `ashlar osd list` shows the hosts") })
}

/// Metadata nodes are not recorded by host, so every host that may run one counts as running one.
async fn check_majority(
    control: &Control,
    view: &ClusterView,
    records: &[Versioned<Host>],
    host: &str,
) -> Result<(), CliError> {
    let may_run_node = |host: &str| {
        let record = records.iter().find(|record| record.value.name.as_str() == host);
        record.is_none_or(|record| record.value.roles.contains(&Role::Mds))
    };
    let mut voters = cluster::mds_nodes(control).await?;
    voters.retain(|node| node.votes);
    if maintenance::is_safe(view, &voters, host, |host| usize::from(may_run_node(host))) {
        return Ok(());
    }
    let up = maintenance::live_voters(&voters).count();
    let advice = match maintenance::hosts(view).find(|other| may_run_node(other)) {
        Some(other) => format!("end the maintenance of {other} first"),
        None => "start or add metadata nodes first".to_owned(),
    };
    Err(CliError::Precondition {
        what: format!(
            "cannot put {host} into maintenance: the metadata service ({up} of {} nodes up) could lose its majority; \
             {advice}, or use --force if {host} runs no metadata node",
            voters.len()
        ),
    })
}

async fn enter(control: &Control, host: String, seconds: u64) -> Result<Output, CliError> {
    let attached = ashlar_ops::gateway::attachments(control, &host).await?.len();
    control.ask(ControlRequest::MaintenanceEnter { host: host.clone(), seconds, at: unix_now() }).await?;
    let state = Maintenance::of(&control.view().await?, &host);
    let mut text = state.sentence();
    text += match state.primaries {
        0 => " Its OSDs lead no placement group and can be stopped; their data is not rebuilt during that time.",
        _ => " Its OSDs still lead placement groups whose other OSDs have network faults; see `ashlar health`.",
    };
    if attached > 0 {
        text += "\nVolumes are attached through its gateway, and their clients lose that path when the host stops; \
                 see `ashlar client list`.";
    }
    Ok(Output::new(text, state))
}

async fn exit(control: &Control, host: String) -> Result<Output, CliError> {
    control.ask(ControlRequest::MaintenanceExit { host: host.clone() }).await?;
    let view = control.view().await?;
    let mut text = format!("{host} is out of maintenance.");
    let down: Vec<String> = osds_on(&view, &host).filter(|osd| !osd.up).map(|osd| osd.id.to_string()).collect();
    if !down.is_empty() {
        text += &format!(" These OSDs are still down, and osd_out_after applies from now: {}.", down.join(", "));
    }
    Ok(Output::new(text, Maintenance::of(&view, &host)))
}

fn list(view: &ClusterView) -> Output {
    let hosts = Maintenance::all(view);
    let mut table = Table::new(&["HOST", "EXPIRES", "OSDS", "PRIMARIES"]);
    for host in &hosts {
        let expiry = host.expires_at.map(utc).unwrap_or_default();
        table.row([host.host.clone(), expiry, host.osds.len().to_string(), host.primaries.to_string()]);
    }
    Output::new(if hosts.is_empty() { "No host is in maintenance.".to_owned() } else { table.render() }, hosts)
}
