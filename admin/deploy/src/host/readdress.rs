//! `ashlar host readdress`: replaces an IP address in this host's files. Daemons register their addresses when they
//! start, so the cluster needs no other change, and need not be reachable.

use crate::cluster::{self, Probe};
use crate::cluster_file::to_toml;
use crate::config::{self, MdsConfig};
use crate::error::DeployError;
use crate::host_folder::{HostFolder, NAME_KEYS};
use crate::place::Place;
use crate::progress::note;
use crate::setup::{address, services, systemd};
use ashlar_trust::known_nodes;
use ashlar_types::control::MdsNode;
use ashlar_wire_control::ControlClient;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use toml::Value;

/// Short, because the old address may be gone already.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const LISTING_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_PERIOD: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Readdressed {
    /// The files that have the new address.
    pub files: Vec<String>,
    /// Names of systemd units.
    pub restarted: Vec<String>,
}

pub async fn readdress(
    control: &ControlClient,
    place: &Place,
    old: IpAddr,
    new: IpAddr,
    restart: bool,
) -> Result<Readdressed, DeployError> {
    let folder = place.host_for("`host readdress`")?;
    if restart {
        systemd::check(folder, &["gateway"])?;
    }
    let _lock = folder.lock()?;
    let nodes = folder.load()?.mds;
    if let Some(taken) = nodes.iter().filter_map(|node| replaced(node, old, new)).find(|at| nodes.contains(at)) {
        return Err(DeployError::Precondition { what: format!("{taken} is already the address of a metadata node") });
    }
    let (mut changed, mut files) = (Vec::new(), Vec::new());
    for (name, table) in folder.tables()? {
        let mut config = Value::Table(table);
        let keys = replace_all("", &mut config, old, new);
        if keys.iter().any(|key| key.ends_with("listen") || key == "storage_address") {
            address::check_own(new)?;
        }
        // This includes the files that an interrupted command has changed.
        if !replace_all("", &mut config, new, new).is_empty() {
            files.push(name.clone());
        }
        if !keys.is_empty() {
            changed.push((name, config));
        }
    }
    if files.is_empty() {
        let what = format!("the configuration in {} does not have the address {old}", folder.root().display());
        return Err(DeployError::NotFound { what });
    }
    let daemons = if restart { services::in_use(files.clone()) } else { Vec::new() };
    let has_node = daemons.iter().any(|daemon| daemon == "mds");
    if has_node {
        check_quorum(control, folder).await?;
    }
    for (name, config) in &changed {
        folder.replace_config(name, &to_toml(config))?;
    }
    let beside = folder.keyring().authority();
    if let Some(known) = known_nodes::load(&beside) {
        let known: Vec<String> = known.into_iter().map(|node| replaced(&node, old, new).unwrap_or(node)).collect();
        known_nodes::save(&beside, &known)?;
    }

    let files: Vec<String> = files.iter().map(|name| format!("{name}.toml")).collect();
    let mut restarted = Vec::new();
    if restart {
        let control = cluster::reconnect(control, folder.load()?.mds)?;
        restarted = services::restart(&control, folder, &daemons).await?;
        if has_node {
            wait_until_listed(&control, folder).await?;
        }
    }
    Ok(Readdressed { files, restarted })
}

/// Refuses to restart a node that a group of three or more needs for its majority now.
async fn check_quorum(control: &ControlClient, folder: &HostFolder) -> Result<(), DeployError> {
    let own = config::read::<MdsConfig>(&folder.config("mds"))?.id;
    let probe = Probe { client: control.clone(), timeout: PROBE_TIMEOUT };
    let Ok(mut voters) = cluster::mds_nodes(&probe).await else { return Ok(()) };
    voters.retain(|node| node.votes);
    let others = voters.iter().filter(|node| node.heard && node.id.0 != own).count();
    if voters.len() < 3 || others * 2 > voters.len() {
        return Ok(());
    }
    let what = "cannot restart this host's metadata node: the service would lose its majority; start the nodes that \
                are down first";
    Err(DeployError::Precondition { what: what.into() })
}

/// Waits until the leader has recorded the address of this host's node, so that `host refresh` finds it on other hosts.
async fn wait_until_listed(control: &ControlClient, folder: &HostFolder) -> Result<(), DeployError> {
    let (config, begin) = (config::read::<MdsConfig>(&folder.config("mds"))?, Instant::now());
    let is_listed =
        |node: &MdsNode| config.peers.iter().any(|peer| peer.id == node.id.0 && peer.address == node.address);
    while cluster::mds_nodes(control).await?.iter().any(|node| node.id.0 == config.id && !is_listed(node)) {
        if begin.elapsed() >= LISTING_TIMEOUT {
            note("`ashlar mds list` shows the node's old address until it votes.");
            break;
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
    Ok(())
}

/// Replaces the address in a value and in all values below it. Returns the keys of those that had it.
fn replace_all(key: &str, value: &mut Value, old: IpAddr, new: IpAddr) -> Vec<String> {
    match value {
        Value::Table(table) => table.iter_mut().flat_map(|(key, value)| replace_all(key, value, old, new)).collect(),
        Value::Array(all) => all.iter_mut().flat_map(|value| replace_all(key, value, old, new)).collect(),
        // A host may be named after its address, and keeps that name.
        Value::String(text) if !NAME_KEYS.contains(&key) => {
            let Some(next) = replaced(text, old, new) else { return Vec::new() };
            *text = next;
            vec![key.to_owned()]
        }
        _ => Vec::new(),
    }
}

/// Returns `None` unless `text` is the old address: alone, with a port, or in a URL.
fn replaced(text: &str, old: IpAddr, new: IpAddr) -> Option<String> {
    if text.parse::<IpAddr>() == Ok(old) {
        return Some(new.to_string());
    }
    let as_host = |ip: IpAddr| if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() };
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |at| at + 3));
    let rest = rest.strip_prefix(as_host(old).as_str())?;
    (rest.is_empty() || rest.starts_with([':', '/'])).then(|| format!("{scheme}{}{rest}", as_host(new)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_addresses_are_replaced() {
        let table = |text: &str| Value::Table(toml::from_str(text).expect("TOML"));
        let same = "name = '10.0.0.1'\nother = '10.0.0.11:1'\n";
        let mut config = table(&format!(
            "{same}ip = '10.0.0.1'\nmds = ['10.0.0.1:7400', '10.0.0.2:7400']\n[glance]\nurl = 'https://10.0.0.1/v2'"
        ));
        let [old, new] = ["10.0.0.1", "fd00::1"].map(|ip| ip.parse::<IpAddr>().expect("an address"));
        let mut keys = replace_all("", &mut config, old, new);
        keys.sort();
        assert_eq!(keys, ["ip", "mds", "url"]);
        let expected = format!(
            "{same}ip = 'fd00::1'\nmds = ['[fd00::1]:7400', '10.0.0.2:7400']\n[glance]\nurl = 'https://[fd00::1]/v2'"
        );
        assert_eq!(config, table(&expected));
    }
}
