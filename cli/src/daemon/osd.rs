//! `ashlar osd --config FILE`.

use super::{asked_to_end, runtime};
use crate::args::DaemonArgs;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::config::OsdDaemonConfig;
use ashlar_osd::{OsdError, Shutdown};
use ashlar_osd_core::format::superblock::LOG_AT;
use std::time::{Duration, Instant};

const DISK_POLL: Duration = Duration::from_millis(500);
const DISK_WARNING_PERIOD: Duration = Duration::from_secs(60);

pub fn run(args: &DaemonArgs, waits_for_disk: bool) -> Result<Output, CliError> {
    super::run("osd", args, |config: OsdDaemonConfig| {
        let config = OsdDaemonConfig { file: Some(args.config.clone()), ..config };
        if waits_for_disk {
            wait_for_disk(&config);
        }
        check_not_truncated(&config)?;
        let shutdown = Shutdown::new();
        // Only for signals: the OSD has threads of its own, and this one becomes its data thread.
        let signals = runtime(1)?;
        signals.spawn({
            let shutdown = shutdown.clone();
            async move {
                if asked_to_end().await.is_ok() {
                    shutdown.trigger();
                }
            }
        });
        Ok(ashlar_osd::run(config, shutdown)?)
    })
}

/// The store would wait forever on a file that has no room for a superblock.
fn check_not_truncated(config: &OsdDaemonConfig) -> Result<(), OsdError> {
    match config.disk.metadata() {
        Ok(file) if file.is_file() && file.len() < LOG_AT => {
            let reason = format!("has only {} bytes, so it is not an Ashlar OSD (no superblock)", file.len());
            Err(OsdError::Failed { disk: config.disk.clone(), reason })
        }
        _ => Ok(()),
    }
}

/// Signals are not caught yet, so SIGTERM ends the wait and the process.
fn wait_for_disk(config: &OsdDaemonConfig) {
    let mut warned: Option<Instant> = None;
    let cache = || ashlar_osd::check_cache(config).err().filter(|error| matches!(error, OsdError::CacheAbsent { .. }));
    while let Some(error) = ashlar_osd::why_disk_is_absent(config).or_else(|| cache().map(std::io::Error::other)) {
        if warned.is_none_or(|at| at.elapsed() >= DISK_WARNING_PERIOD) {
            warned = Some(Instant::now());
            tracing::warn!(osd = config.osd.0, disk = %config.disk.display(), %error, "waiting for the disk");
        }
        std::thread::sleep(DISK_POLL);
    }
}
