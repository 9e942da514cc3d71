//! What every daemon does around its own work: configuration, pid file, log, an orderly end.
//! D1: a panic in any thread ends the process, however it was built: a daemon never goes on with a part of itself dead.

pub mod agent;
pub mod api;
pub mod csi;
pub mod devices;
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
    if ["gateway", "osd", "mds"].contains(&name) {
        become_io_flusher();
    }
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

/// Tells the kernel that writeback may depend on this process, as it does where the host uses its own volumes. Otherwise
/// the process could wait for memory that only its own progress frees. Threads inherit this, so none may exist yet.
fn become_io_flusher() {
    // This fails without the capability. A gateway that restarts in place has given it up, but keeps the state.
    if rustix::process::configure_io_flusher_behavior(true).is_ok()
        && !ashlar_system::account::is_root()
        && let Ok(mut sets) = rustix::thread::capabilities(None)
    {
        for set in [&mut sets.effective, &mut sets.permitted, &mut sets.inheritable] {
            set.remove(rustix::thread::CapabilitySet::SYS_RESOURCE);
        }
        rustix::thread::set_capabilities(None, sets).expect("a process can always give up a capability");
    }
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
