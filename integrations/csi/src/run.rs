//! Starts the parts of the plugin that its configuration enables.

use crate::api::BlockingSession;
use crate::controller::Controller;
use crate::failover::{Failover, ServiceAccount};
use crate::node::Initiators;
use crate::server::Server;
use crate::{CsiConfig, CsiError, LocalDevices, Node, NodeConfig, enter_mount_namespace};
use std::io;
use std::mem::ManuallyDrop;
use std::path::Path;

/// Serves until `shutdown` completes, and reports `version` as the plugin's. The calling thread enters the configured
/// mount namespace. Other threads keep running after the return, so the process should then exit.
pub fn run(
    config: &CsiConfig,
    version: &'static str,
    devices: Box<dyn LocalDevices>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), CsiError> {
    // Before the runtime starts, whose threads inherit the mount namespace.
    let node = config.node.as_ref().map(|config| node(config, devices)).transpose()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    // Dropping it would wait for abandoned calls, which can hang on a device. The next start resumes their work.
    let runtime = ManuallyDrop::new(runtime.map_err(CsiError::Runtime)?);
    let account = config.failover.then(|| ServiceAccount::open(runtime.handle().clone())).transpose()?;
    let session = config.controller.then(|| BlockingSession::open(runtime.handle().clone())).transpose()?;
    let controller = session.map(|session| Controller::new(session, config.topology));
    if let Some(account) = account {
        std::thread::spawn(move || Failover(account).run());
    }
    let server = Server { version, controller, node };
    runtime.block_on(server.serve(config, shutdown)).map_err(cannot("listen on", &config.socket))
}

fn node(config: &NodeConfig, devices: Box<dyn LocalDevices>) -> Result<Node, CsiError> {
    if let Some(path) = &config.mount_namespace {
        enter_mount_namespace(path).map_err(cannot("enter the mount namespace", path))?;
    }
    Node::new(config, Box::new(Initiators::new(config, devices))).map_err(cannot("create", &config.state_directory))
}

fn cannot(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CsiError {
    move |source| CsiError::File { action, path: path.to_owned(), source }
}
