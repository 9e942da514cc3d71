//! Three real metadata nodes with TLS on loopback, and no other daemon.

use crate::error::BenchError;
use crate::process::check_running;
use crate::sandbox::Sandbox;
use ashlar_test_kit::process::Daemon;
use ashlar_trust::{Authority, Credentials, Identity, Role};
use ashlar_types::control::{ControlRequest, MdsNode};
use ashlar_types::{ClusterId, Name};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

const CLUSTER: ClusterId = ClusterId(0xbe7c);
const CERTIFICATE_SECONDS: u64 = 30 * 86_400;

pub(super) struct Node {
    pub(super) daemon: Daemon,
    pub(super) metrics_address: String,
}

pub(super) struct Nodes {
    nodes: Vec<Node>,
    addresses: Vec<String>,
    authority: Authority,
    directory: PathBuf,
    pub(super) admin: ControlClient,
}

impl Nodes {
    pub(super) fn start(sandbox: &Sandbox, ashlar: &Path, parent: &Path) -> Result<Nodes, BenchError> {
        let directory = sandbox.folder(parent)?;
        let mut addresses = free_addresses(6).map_err(BenchError::file("listen on", "loopback"))?;
        let metrics_addresses = addresses.split_off(3);
        let authority = Authority::generate(CLUSTER).map_err(ControlClientError::from)?;
        authority.save(&Authority::path_beside(&directory.join("any"))).map_err(ControlClientError::from)?;
        let permit = directory.join("mds-started");
        std::fs::write(&permit, format!("new {CLUSTER}\n")).map_err(BenchError::file("write", permit))?;
        let admin = issue(&authority, &directory, Role::Admin, "bench")?;
        let peer = |(id, address)| format!("[[peers]]\nid = {id}\naddress = '{address}'\n");
        let peers: String = (1..).zip(&addresses).map(peer).collect();
        let mut nodes = Vec::new();
        for ((id, address), metrics_address) in (1..).zip(&addresses).zip(metrics_addresses) {
            let name = format!("mds.{id}");
            let credentials = issue(&authority, &directory, Role::Mds, &name)?;
            let (data, path) = (directory.join(&name), directory.join(format!("{name}.toml")));
            let config = format!(
                "id = {id}\ncluster = '{CLUSTER}'\ndata_dir = {data:?}\ncredentials = {:?}\nlisten = '{address}'\n\
                 metrics_listen = '{metrics_address}'\n{peers}",
                credentials.path(),
            );
            std::fs::write(&path, config).map_err(BenchError::file("write", &path))?;
            nodes.push(Node { daemon: start_node(sandbox, ashlar, &directory, &name)?, metrics_address });
        }
        let admin = ControlClient::with_credentials(addresses.clone(), Some(admin))?;
        Ok(Nodes { nodes, addresses, authority, directory, admin })
    }

    pub(super) fn kill(&self) {
        self.nodes.iter().filter_map(|node| node.daemon.open()).for_each(|process| process.kill());
    }

    /// Starts the nodes after [`Nodes::kill`].
    pub(super) fn restart(&mut self, sandbox: &Sandbox, ashlar: &Path) -> Result<(), BenchError> {
        for Node { daemon, .. } in &mut self.nodes {
            daemon.open().inspect(|process| _ = process.wait(super::PATIENCE));
            *daemon = start_node(sandbox, ashlar, &self.directory, &daemon.name)?;
        }
        Ok(())
    }

    /// Waits for a leader, and fails with the log of a node that has exited.
    pub(super) async fn wait_until_ready(&self) -> Result<(), BenchError> {
        let led = self.leader().await;
        for Node { daemon, .. } in &self.nodes {
            check_running(daemon, &self.directory.join(format!("{}.log", daemon.name)))?;
        }
        led.map(drop)
    }

    pub(super) fn issue(&self, role: Role, host: &str) -> Result<Credentials, BenchError> {
        issue(&self.authority, &self.directory, role, host)
    }

    /// A client with connections of its own.
    pub(super) fn client(&self, credentials: &Credentials) -> Result<ControlClient, BenchError> {
        Ok(ControlClient::with_credentials(self.addresses.clone(), Some(credentials.clone()))?)
    }

    pub(super) async fn leader(&self) -> Result<&Node, BenchError> {
        let listed: Vec<MdsNode> = self.admin.call(ControlRequest::MdsList).await?;
        let leader = listed.iter().position(|node| node.leads).and_then(|index| self.nodes.get(index));
        leader.ok_or_else(|| BenchError::Wrong(format!("no node leads: {listed:?}")))
    }

    /// `ashlar LINE`, as the administrator.
    pub(super) fn command(&self, ashlar: &Path, line: &str) -> Command {
        let mut command = Command::new(ashlar);
        command.args(line.split(' ')).env("ASHLAR_CLUSTER", self.addresses.join(","));
        command.env("ASHLAR_CREDENTIALS", self.directory.join("admin-bench.pem"));
        command
    }
}

fn start_node(sandbox: &Sandbox, ashlar: &Path, directory: &Path, name: &str) -> Result<Daemon, BenchError> {
    let [config, log] = ["toml", "log"].map(|extension| directory.join(format!("{name}.{extension}")));
    sandbox.start(name, Command::new(ashlar).args(["mds", "--config"]).arg(config), &log)
}

fn issue(authority: &Authority, directory: &Path, role: Role, name: &str) -> Result<Credentials, BenchError> {
    let identity = Identity::new(CLUSTER, role, Name::new(name).expect("letters, digits, dots and dashes"));
    let path = directory.join(format!("{role}-{name}.pem"));
    Ok(authority.issue(&identity, CERTIFICATE_SECONDS, &path).map_err(ControlClientError::from)?)
}

fn free_addresses(count: usize) -> std::io::Result<Vec<String>> {
    let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}
