//! `ashlar device manager`. It can be killed at any time, because the next one continues from its records.

use crate::error::CliError;
use crate::output::Output;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub fn run() -> Result<Output, CliError> {
    // This detaches it from the command that has started it. It fails, harmlessly, if a shell has started it.
    let _ = rustix::process::setsid();
    // Each device has a connection. With the old limit, only a host with very many devices gets errors.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });
    super::become_io_flusher();
    super::log::start_from_environment()?;
    super::abort_on_panic();
    ashlar_deploy::devices::manager::run()?;
    Ok(Output::silent())
}
