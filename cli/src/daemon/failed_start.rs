//! Tells the metadata service that a gateway or an API instance could not start. Health takes one that was stopped
//! cleanly for retired, and would otherwise not miss it.

use crate::args::DaemonArgs;
use crate::dispatch::block_on;
use crate::error::CliError;
use ashlar_deploy::cluster_file::from_toml;
use ashlar_deploy::process::EXIT_ADDRESS_IN_USE;
use ashlar_trust::hosts::host_name;
use ashlar_trust::{Credentials, Role};
use ashlar_types::BootId;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonId, DaemonInfo, DaemonKind, DaemonReport};
use ashlar_wire_control::ControlClient;
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The report delays the exit, and with it the next attempt to start.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The configuration keys that a report needs.
#[derive(Debug, Deserialize)]
struct Reporter {
    mds: Vec<String>,
    credentials: Option<PathBuf>,
    /// Of an API instance.
    listen: Option<SocketAddr>,
    /// Of a gateway.
    name: Option<String>,
    host: Option<String>,
}

/// Does nothing for other daemons, which are missed in any case. Its own failure is silent: `error` is what matters.
pub(super) fn report(daemon: &str, args: &DaemonArgs, error: &CliError) {
    let Some(kind) = [DaemonKind::Api, DaemonKind::Gateway].into_iter().find(|kind| kind.word() == daemon) else {
        return;
    };
    // `up` starts the daemon again on another port, and so an API instance under another name.
    let gets_new_port = args.pid_file.is_some() && error.exit_status() == EXIT_ADDRESS_IN_USE;
    // The file of a copied cluster directory names the original's daemon.
    if args.print_config || gets_new_port || ashlar_deploy::up::check_config(&args.config).is_err() {
        return;
    }
    if let Some(reporter) = std::fs::read_to_string(&args.config).ok().as_deref().and_then(Reporter::salvage) {
        let _ = block_on(async { Ok(tokio::time::timeout(TIMEOUT, reporter.send(kind)).await) });
    }
}

impl Reporter {
    /// A mistake in the file is the usual cause, so this ignores all tables, other keys, and one malformed line.
    fn salvage(text: &str) -> Option<Reporter> {
        let lines = Vec::from_iter(text.lines().take_while(|line| !line.trim_start().starts_with('[')));
        let parse = |lines: &[&str]| from_toml::<Reporter>(Path::new(""), &lines.join("\n")).ok();
        // Without its credentials, the report would go out in plaintext.
        let mut suspects = (0..lines.len()).filter(|at| !lines[*at].trim_start().starts_with("credentials"));
        parse(&lines).or_else(|| suspects.find_map(|at| parse(&[&lines[..at], &lines[at + 1..]].concat())))
    }

    async fn send(self, kind: DaemonKind) -> Option<()> {
        let is_api = kind == DaemonKind::Api;
        let (role, name) = if is_api { (Role::Api, None) } else { (Role::Gateway, Some(self.name.as_deref()?)) };
        let credentials = Credentials::of_daemon(&self.mds, self.credentials.as_deref(), role, name).ok()?;
        let control = ControlClient::with_credentials(self.mds.clone(), credentials).ok()?;
        let (id, host) = match name {
            Some(name) => (DaemonId::new(kind, name), self.host.clone().unwrap_or_else(host_name)),
            None => {
                let id = ashlar_api_daemon::daemon_id(self.listen?, &control);
                let host = id.name.rsplit_once(':')?.0.to_owned();
                (id, host)
            }
        };
        let (address, version) = (DaemonInfo::NOT_STARTED.to_owned(), ashlar_types::VERSION.to_owned());
        let (info, now_ms) =
            (DaemonInfo { host, address, version, ..DaemonInfo::default() }, ashlar_ops::point::now_ms());
        let boot = BootId(now_ms.saturating_mul(1_000_000));
        let report = DaemonReport { is_stopping: true, ..DaemonReport::new(id, boot, info, now_ms) };
        control.request_within(ControlRequest::DaemonReport(Box::new(report)), TIMEOUT).await.ok().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_a_mistake_still_names_its_daemon_but_never_loses_its_credentials() {
        let sound = "listen = '10.0.0.1:8776'\nmds = [\n  'mds:7400',\n]\n";
        for mistake in ["", "gatewy = 'g'", "gateway = g", "[mirror\nlisten = '10.0.0.1:1'"] {
            let found = Reporter::salvage(&format!("credentials = '/c'\n{sound}{mistake}")).expect(mistake);
            assert_eq!((found.mds, found.credentials), (vec!["mds:7400".to_owned()], Some("/c".into())));
            assert_eq!(found.listen.map(|listen| listen.port()), Some(8776));
        }
        assert!(Reporter::salvage(&format!("{sound}credentials = /c")).is_none());
    }
}
