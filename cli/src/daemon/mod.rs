//! What every daemon does around its own work: configuration, pid file, log, an orderly end.
//! D1: a panic in any thread ends the process, however it was built: a daemon never goes on with a part of itself dead.

pub mod agent;
pub mod api;
pub mod csi;
mod failed_start;
pub mod gateway;
mod log;
pub mod mds;
pub mod osd;

pub use log::log_exit_as_json;

use crate::args::DaemonArgs;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::config::{self, ConfigFile};
use ashlar_deploy::process;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

/// Runs `body` as a daemon with the configuration that the command line names.
fn run<C: ConfigFile>(
    name: &'static str,
    args: &DaemonArgs,
    body: impl FnOnce(C) -> Result<(), CliError>,
) -> Result<Output, CliError> {
    load_and_run(name, args, body).inspect_err(|error| failed_start::report(name, args, error))
}

fn load_and_run<C: ConfigFile>(
    name: &'static str,
    args: &DaemonArgs,
    body: impl FnOnce(C) -> Result<(), CliError>,
) -> Result<Output, CliError> {
    let config: C = config::load(&args.config)?;
    let (text, value) = (config.to_toml(), config.to_json());
    if args.print_config {
        return Ok(Output::new(text, value));
    }
    if args.own_session {
        // Fails only for a process that leads its group already, which is as good.
        let _ = rustix::process::setsid();
    }
    let _held = args.pid_file.as_deref().map(process::hold_pid_file_across_exec).transpose()?;
    log::start(args)?;
    abort_on_panic();
    tracing::info!(daemon = name, pid = std::process::id(), version = env!("CARGO_PKG_VERSION"), "starting");
    for line in text.lines().filter(|line| !line.is_empty()) {
        tracing::info!(config = line);
    }
    body(config)?;
    tracing::info!(daemon = name, "ended");
    Ok(Output::new("", Value::Null))
}

/// D1.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

/// The runtime of a daemon's control threads.
fn runtime(threads: usize) -> Result<tokio::runtime::Runtime, CliError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .enable_all()
        .build()
        .map_err(|source| CliError::System { what: "cannot start threads", source })
}

/// Returns when the process is asked to end. A second signal ends it at once.
pub async fn asked_to_end() -> Result<(), CliError> {
    let wrap = |source| CliError::System { what: "cannot install signal handlers", source };
    let mut terminate = signal(SignalKind::terminate()).map_err(wrap)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(wrap)?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("received a termination signal; shutting down");
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::warn!("received a second termination signal; exiting immediately");
        std::process::exit(1);
    });
    Ok(())
}
