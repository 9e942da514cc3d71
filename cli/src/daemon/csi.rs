//! `ashlar csi --config FILE`.

mod service_account;

use super::{asked_to_end, runtime};
use crate::args::DaemonArgs;
use crate::config::ConfigFile;
use crate::error::CliError;
use crate::output::Output;
use crate::tenant::BlockingSession;
use ashlar_csi::{Controller, CsiConfig, Failover, Iscsi, Node, NodeConfig, Server, enter_mount_namespace};
use service_account::ServiceAccount;
use std::mem::ManuallyDrop;
use std::path::Path;

impl ConfigFile for CsiConfig {
    fn refusal(&self) -> Option<String> {
        self.check().err().map(str::to_owned)
    }
}

pub fn run(args: &DaemonArgs) -> Result<Output, CliError> {
    super::run("csi", args, |config: CsiConfig| {
        // Before the runtime starts, whose threads inherit the mount namespace.
        let node = config.node.as_ref().map(node).transpose()?;
        // Dropping it would wait for abandoned calls, which can hang on a device. The next start resumes their work.
        let runtime = ManuallyDrop::new(runtime(1)?);
        let account =
            config.failover.then(|| ServiceAccount::open(&args.config, runtime.handle().clone())).transpose()?;
        let session = config.controller.then(|| BlockingSession::open(runtime.handle().clone())).transpose()?;
        let controller = session.map(|session| Controller::new(Box::new(session), config.topology));
        if let Some(account) = account {
            std::thread::spawn(move || Failover(account).run());
        }
        let server = Server { version: env!("CARGO_PKG_VERSION"), controller, node };
        let mut signals = Ok(());
        let served = runtime.block_on(server.serve(&config, async { signals = asked_to_end().await }));
        served.map_err(cannot("listen on", &config.socket)).and(signals)
    })
}

fn node(config: &NodeConfig) -> Result<Node, CliError> {
    if let Some(path) = &config.mount_namespace {
        enter_mount_namespace(path).map_err(cannot("enter the mount namespace", path))?;
    }
    Node::new(config, Box::new(Iscsi::new(config))).map_err(cannot("create", &config.state_directory))
}

fn cannot(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> CliError {
    move |source| CliError::File { action, path: path.to_owned(), source }
}
