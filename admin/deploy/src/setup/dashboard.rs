//! Makes a host with the `api` role serve the dashboard, and lists the addresses at which a cluster serves it.
//!
//! Users and signing keys are in the metadata, and each instance gets its own HTTPS certificate, so hosts share no files.

use super::{services, systemd};
use crate::cluster_file::{from_toml, to_toml};
use crate::config::{self, ApiConfig};
use crate::error::DeployError;
use crate::first_administrator;
use crate::host_folder::HostFolder;
use crate::progress::note;
use crate::up::API_PORT;
use ashlar_api_daemon::config::MirrorConfig;
use ashlar_api_daemon::{DASHBOARD_PATH, MANUAL_PATH};
use ashlar_trust::Role;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonInfo, DaemonKind, DaemonState, DaemonStatus, MonitorStatus};
use ashlar_wire_control::ControlClient;
use serde::Serialize;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;

/// The dashboard that this host serves.
#[derive(Debug)]
pub struct Dashboard {
    pub url: String,
    /// The URLs of the other running instances.
    pub others: Vec<String>,
    pub uses_keystone: bool,
    /// The file with the first administrator's password, if it is on this host.
    pub openrc: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
}

/// An API instance that has reported to the cluster.
#[derive(Debug, Serialize)]
pub struct Instance {
    pub host: String,
    pub url: String,
    pub up: bool,
}

pub fn instances(monitor: &MonitorStatus) -> Vec<Instance> {
    let instance = |DaemonStatus { info, state, .. }: &DaemonStatus| {
        let url = origin(info) + DASHBOARD_PATH;
        Instance { host: info.host.clone(), url, up: *state == DaemonState::Up }
    };
    monitor.daemons.iter().filter(|daemon| daemon.id.kind == DaemonKind::Api).map(instance).collect()
}

/// The URL of the manual at a running API instance. One of an earlier version may not serve it.
pub fn manual_url(monitor: &MonitorStatus) -> Option<String> {
    let serves = |daemon: &&DaemonStatus| {
        let is_current = daemon.info.version == ashlar_types::VERSION && !daemon.info.has_failed_start();
        daemon.id.kind == DaemonKind::Api && daemon.state == DaemonState::Up && is_current
    };
    monitor.daemons.iter().find(serves).map(|daemon| origin(&daemon.info) + MANUAL_PATH)
}

fn origin(info: &DaemonInfo) -> String {
    let scheme = if info.certificates.iter().any(|it| it.what == "https") { "https" } else { "http" };
    format!("{scheme}://{}", info.address)
}

/// The `api.toml` of a host that does not serve the dashboard yet.
///
/// Scripts append `gateway`, `master_key_file` and tables to this file, so setup must never write those.
pub(super) fn initial_config(folder: &HostFolder, mds: &[String]) -> Value {
    json!({
        "listen": format!("127.0.0.1:{API_PORT}"),
        "openrc": folder.data().join("openrc"),
        "https": true,
        "mds": mds,
        "credentials": folder.keyring().path(Role::Api),
    })
}

/// Moves an unused, unedited `api.toml` to `listen`, or else to the management address. Returns whether `--start` should
/// start the API.
pub(super) fn configure(
    folder: &HostFolder,
    management: IpAddr,
    listen: Option<SocketAddr>,
) -> Result<bool, DeployError> {
    let path = folder.config("api");
    // Without the option, the rest of the setup must not depend on the dashboard.
    let skip = |why: String| {
        if listen.is_some() {
            return Err(DeployError::Precondition { what: format!("cannot serve the dashboard: {why}") });
        }
        note(&format!("The dashboard was not started: {why}."));
        Ok(false)
    };
    if !folder.keyring().path(Role::Api).exists() {
        let why = "this host lacks the api role; join with a token from `ashlar host add NAME --roles api`";
        return if listen.is_some() { skip(why.into()) } else { Ok(false) };
    }
    let present = match config::read::<ApiConfig>(&path) {
        Ok(present) => present,
        Err(error) => return skip(error.one_line()),
    };
    let mut config = initial_config(folder, &present.mds);
    let initial: ApiConfig = from_toml(&path, &to_toml(&config))?;
    // Earlier versions wrote no `https`.
    let is_edited = present != ApiConfig { https: present.https, ..initial };
    let is_in_use = systemd::check(folder, &["api"]).is_ok() && systemd::is_in_use("api");
    if is_edited || is_in_use {
        let path = path.display();
        return match listen {
            Some(listen) if listen != present.listen => {
                skip(format!("{path} already sets listen to {}; change it there", present.listen))
            }
            // The file may name others that the operator has yet to create.
            None if !is_in_use && !present.restart_on_change => {
                skip(format!("{path} has your own settings; start it with `{}`", folder.start_command("api")))
            }
            _ => Ok(true),
        };
    }
    let address = listen.unwrap_or(SocketAddr::new(management, API_PORT));
    if let Err(error) = TcpListener::bind(address) {
        return skip(format!(
            "cannot listen on {address}: {error}; run this command again with another --dashboard-listen IP:PORT"
        ));
    }
    config["listen"] = json!(address);
    config["mirror_listen"] = json!(SocketAddr::new(management, MirrorConfig::PORT_DEFAULT));
    // Scripts edit the file after `--start` and then run `systemctl enable --now`, which leaves a running unit alone.
    config["restart_on_change"] = json!(true);
    folder.replace_config("api", &to_toml(&config))?;
    Ok(true)
}

/// Starts the API, and returns the name of its unit too.
pub(super) async fn start(control: &ControlClient, folder: &HostFolder) -> Result<(String, Dashboard), DeployError> {
    let unit = services::start_api(folder).await?;
    let config: ApiConfig = config::read(&folder.config("api"))?;
    let is_admin = control.credentials().is_some_and(|own| own.identity().role == Role::Admin);
    if let Some(openrc) = config.openrc.as_ref().filter(|_| is_admin && config.keystone.is_none()) {
        first_administrator::authorize(control, openrc).await?;
    }
    let (own, monitor) = (folder.load()?.name, control.call::<MonitorStatus>(ControlRequest::MonitorStatus).await);
    // The list is only a hint.
    let all = monitor.map(|monitor| instances(&monitor)).unwrap_or_default();
    let dashboard = Dashboard {
        url: config.dashboard_url(),
        others: all.into_iter().filter(|it| it.up && it.host != own.as_str()).map(|it| it.url).collect(),
        uses_keystone: config.keystone.is_some(),
        ca_file: config.client_ca_file(),
        openrc: config.openrc.filter(|path| path.exists()),
    };
    Ok((unit, dashboard))
}
