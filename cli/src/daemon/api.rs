//! `ashlar api --config FILE`.

use super::asked_to_end;
use crate::args::DaemonArgs;
use crate::error::CliError;
use crate::output::Output;
use ashlar_api_daemon::SHUTDOWN_GRACE;
use ashlar_deploy::config::{self, ApiConfig};
use ashlar_deploy::down;
use ashlar_deploy::host::ApiDeployment;
use rustix::thread::disable_transparent_huge_pages;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// `EX_TEMPFAIL`, on which the systemd unit restarts the daemon.
const EXIT_RESTART: i32 = 75;
const WATCH_PERIOD: Duration = Duration::from_millis(500);

const _: () =
    assert!(SHUTDOWN_GRACE.as_secs() + 1 < down::STOP_SECONDS, "an API ends by itself before `down` kills it");

pub fn run(args: &DaemonArgs) -> Result<Output, CliError> {
    // Else each corner of its memory that an instance touches counts as 2 MiB. Where the kernel can't, it works as well.
    let _ = disable_transparent_huge_pages(true);
    super::run("api", args, |config: ApiConfig| {
        let (mut signals, mut has_changed) = (Ok(()), false);
        let running = config.clone();
        let shutdown = async {
            tokio::select! {
                ended = asked_to_end() => signals = ended,
                () = until_changed(&args.config, &running), if running.restart_on_change => has_changed = true,
            }
        };
        let deployment = Arc::new(ApiDeployment::new(&args.config));
        ashlar_api_daemon::run(config, deployment, shutdown)?;
        if has_changed {
            std::process::exit(EXIT_RESTART);
        }
        signals
    })
}

/// Returns when the file holds a valid configuration other than the running one.
async fn until_changed(path: &Path, running: &ApiConfig) {
    let (mut previous, mut logged) = (None, None);
    loop {
        tokio::time::sleep(WATCH_PERIOD).await;
        // The daemon follows the metadata nodes by itself, and `host remove` rewrites their list.
        let found = config::read::<ApiConfig>(path).map(|found| ApiConfig { mds: running.mds.clone(), ..found });
        let found = found.map_err(|error| error.one_line());
        // A script may be halfway through its edits.
        if previous.replace(found.clone()).as_ref() != Some(&found) {
            continue;
        }
        match found {
            Ok(found) if found == *running => logged = None,
            Ok(_) => break,
            Err(error) if logged.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "the changed configuration is invalid; keeping the running one");
                logged = Some(error);
            }
        }
    }
    tracing::info!("the configuration has changed; exiting so that systemd restarts the API");
}
