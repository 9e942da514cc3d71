//! `ashlar up`: starts a cluster in one directory, and prints how to reach it.

use crate::args::UpArgs;
use crate::commands::pool;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::cluster_file::GatewayEntry;
use ashlar_deploy::config::{self, ApiConfig};
use ashlar_deploy::disk;
use ashlar_deploy::layout::Service;
use ashlar_deploy::place::Place;
use ashlar_deploy::up::{self, Options, Outcome, Report, State, nbd_tls};
use ashlar_types::{Level, Name, format_bytes};
use serde::Serialize;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::path::PathBuf;

pub async fn run(args: UpArgs, place: Option<Place>, as_json: bool) -> Result<Output, CliError> {
    let folder = Place::folder_for(args.dir, place, "up")?;
    let options = Options {
        code: args.ec,
        osd_bytes: args.osd_size,
        disks: args.disk,
        osds_per_disk: args.osds_per_disk,
        cache: args.cache,
        cache_bytes: args.cache_size,
        osds: args.osds,
        gateways: args.gateways,
        preallocate: args.preallocate,
        wipe: args.wipe,
        foreground: args.foreground,
        plaintext: args.plaintext,
        tls: args.tls,
        nbd_tls: args.nbd_tls,
        mirror_listen: args.mirror_listen,
    };
    Ok(match up::run(&folder, options, |report| render(report).print(as_json)).await? {
        Outcome::Running(report) => render(&report),
        Outcome::Stopped { killed } => Output::new("", StoppedJson { stopped: true, killed }),
    })
}

fn render(report: &Report) -> Output {
    let Report { layout, cluster, state, started, took } = report;
    let id = cluster.id(layout).ok();
    let started: Vec<String> = started.iter().map(Service::to_string).collect();
    let pools: Vec<_> = if let State::Serving(view) = state { view.pools.values().collect() } else { Vec::new() };
    let api_config = config::read::<ApiConfig>(&layout.config(Service::Api)).ok();
    let has_tls = api_config.as_ref().is_some_and(|config| config.tls().is_some());
    let scheme = if has_tls { "https" } else { "http" };
    let api = cluster.api.as_ref().map(|api| format!("{scheme}://{}/v3", api.address));
    let dashboard = api_config.as_ref().map(ApiConfig::dashboard_url);
    let mirror_address = api_config.as_ref().and_then(|config| Some(config.mirror.as_ref()?.address()));
    let osds: Vec<_> = cluster
        .osd
        .iter()
        .map(|osd| OsdJson {
            id: osd.id.0,
            address: osd.address.clone(),
            disk: osd.disk.clone(),
            bytes: id.and_then(|id| disk::bytes_of(&osd.disk, (id, osd.id)).ok()),
            cache: osd.cache.clone(),
        })
        .collect();
    let value = ClusterJson {
        folder: layout.root().to_owned(),
        cluster: cluster.cluster.clone(),
        mds: cluster.mds_addresses(),
        tls: cluster.tls,
        nbd_address: cluster.gateway.nbd.clone(),
        nbd_socket: cluster.gateway.nbd_socket.clone(),
        nbd_certificates: nbd_tls::folder(layout),
        iscsi_address: cluster.gateway.iscsi.clone(),
        nvme_address: cluster.gateway.nvme.clone(),
        gateway: cluster.gateway.name.clone(),
        gateways: cluster.gateways().map(|(_, gateway)| gateway_json(gateway)).collect(),
        api: api.clone(),
        dashboard: dashboard.clone(),
        mirror_address: mirror_address.clone(),
        openrc: layout.openrc(),
        osds,
        pools: pools.iter().map(|pool| PoolJson { name: pool.name.clone(), replicas: pool.replicas }).collect(),
        started: started.clone(),
        needs_finish_from: if let State::NeedsFinish(level) = state { Some(*level) } else { None },
    };
    let mut try_next = "Try next:\n".to_owned();
    if Place::default_folder().ok().as_deref() != Some(layout.root()) {
        let _ = writeln!(try_next, "  export ASHLAR_CLUSTER={}", shell_word(layout.root()));
    }
    let view = match state {
        State::Serving(view) => view,
        State::NeedsFinish(level) => {
            let text = format!(
                "The cluster in {} is at {level}, and serves after `ashlar upgrade finish`, which cannot be undone.\n\
                 {try_next}  ashlar upgrade finish\n",
                layout.root().display()
            );
            return Output::new(text, value);
        }
    };
    let mut text = String::new();
    let what = if started.is_empty() {
        "is already running".to_owned()
    } else {
        format!("is up after {:.1} s", took.as_secs_f64())
    };
    let _ = writeln!(text, "The cluster in {} {what}.", layout.root().display());
    let _ = writeln!(text, "  mds   {}", cluster.mds_addresses().join(", "));
    for osd in &value.osds {
        let _ = writeln!(text, "  osd.{} {}, {}", osd.id, osd.address, describe_drives(osd));
    }
    for pool in &pools {
        let kept = view
            .code_of(pool.id)
            .map_or_else(|| format!("{} replicas", pool.replicas), |code| format!("erasure-coded {code}"));
        let _ = writeln!(text, "  pool  {}, {kept}, writes need {}", pool.name, pool::describe_min_size(pool, view));
    }
    let _ = writeln!(text, "  NBD   {} and {}", cluster.gateway.nbd, cluster.gateway.nbd_socket.display());
    if let Some(folder) = nbd_tls::folder(layout) {
        let _ = writeln!(text, "        TCP connections require TLS; client certificates are in {}", folder.display());
    }
    if let Some(iscsi) = &cluster.gateway.iscsi {
        let _ = writeln!(text, "  iSCSI {iscsi}");
    }
    if let Some(nvme) = &cluster.gateway.nvme {
        let _ = writeln!(text, "  NVMe  {nvme}");
    }
    for gateway in &cluster.more_gateways {
        let _ = writeln!(text, "  {}: {}", gateway.name, describe_gateway(gateway));
    }
    if let Some(api) = &api {
        let _ = writeln!(text, "  API   {api}, for OpenStack clients: `. {}`", shell_word(layout.openrc()));
    }
    if let Some(address) = &mirror_address {
        let _ = writeln!(text, "  peers {address}, for mirroring: `ashlar mirror peer token NAME`");
    }
    if let Some(dashboard) = &dashboard {
        // The password itself is not printed, because this output often ends up in logs.
        let account = match api_config.and_then(|config| config.keystone) {
            Some(_) => "with your Keystone account".to_owned(),
            None => format!("as admin, with the password from `grep OS_PASSWORD {}`", shell_word(layout.openrc())),
        };
        let _ = writeln!(text, "Dashboard: {dashboard}\n  Sign in {account}.");
    }
    text.push_str(&try_next);
    text.push_str("  ashlar volume create disk1 --size 1GiB\n  ashlar volume attach disk1\n  ashlar status\n");
    Output::new(text, value)
}

pub fn describe_gateway(gateway: &GatewayEntry) -> String {
    let iscsi = gateway.iscsi.as_ref().map(|address| format!(", iSCSI {address}")).unwrap_or_default();
    let nvme = gateway.nvme.as_ref().map(|address| format!(", NVMe {address}")).unwrap_or_default();
    format!("NBD {} and {}{iscsi}{nvme}", gateway.nbd, gateway.nbd_socket.display())
}

pub fn gateway_json(gateway: &GatewayEntry) -> GatewayJson {
    GatewayJson {
        name: gateway.name.clone(),
        nbd_address: gateway.nbd.clone(),
        nbd_socket: gateway.nbd_socket.clone(),
        iscsi_address: gateway.iscsi.clone(),
        nvme_address: gateway.nvme.clone(),
    }
}

fn describe_drives(osd: &OsdJson) -> String {
    let size = osd.bytes.map(|bytes| format!("{} on ", format_bytes(bytes))).unwrap_or_default();
    let cache = osd.cache.as_ref().map(|cache| format!(", cache on {}", cache.display())).unwrap_or_default();
    format!("{size}{}{cache}", osd.disk.display())
}

pub fn shell_word(word: impl AsRef<OsStr>) -> String {
    let text = word.as_ref().to_string_lossy().into_owned();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%=,".contains(c);
    if text.chars().all(is_plain) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[derive(Serialize)]
struct OsdJson {
    id: u32,
    address: String,
    disk: PathBuf,
    bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cache: Option<PathBuf>,
}

#[derive(Serialize)]
struct ClusterJson {
    folder: PathBuf,
    cluster: String,
    mds: Vec<String>,
    tls: bool,
    nbd_address: String,
    nbd_socket: PathBuf,
    nbd_certificates: Option<PathBuf>,
    iscsi_address: Option<String>,
    nvme_address: Option<String>,
    gateway: String,
    gateways: Vec<GatewayJson>,
    api: Option<String>,
    dashboard: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror_address: Option<String>,
    openrc: PathBuf,
    osds: Vec<OsdJson>,
    pools: Vec<PoolJson>,
    started: Vec<String>,
    /// The level of a cluster that serves only after `ashlar upgrade finish`. Its pools are unknown until then.
    #[serde(skip_serializing_if = "Option::is_none")]
    needs_finish_from: Option<Level>,
}

#[derive(Serialize)]
struct PoolJson {
    name: Name,
    replicas: u8,
}

#[derive(Serialize)]
pub struct GatewayJson {
    name: String,
    nbd_address: String,
    nbd_socket: PathBuf,
    iscsi_address: Option<String>,
    nvme_address: Option<String>,
}

#[derive(Serialize)]
struct StoppedJson {
    stopped: bool,
    killed: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::shell_word;
    use std::path::Path;

    #[test]
    fn odd_folders_are_quoted_for_the_shell() {
        assert_eq!(shell_word(Path::new("/tmp/a-b")), "/tmp/a-b");
        assert_eq!(shell_word(Path::new("/tmp/it's mine")), r"'/tmp/it'\''s mine'");
    }
}
