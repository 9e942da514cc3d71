//! `ashlar chaos sim`. The simulator is a program of its own, so that the product has no planted bugs.

use crate::args::SimArgs;
use crate::error::CliError;
use crate::output::Output;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::Command;

const SIMULATOR: &str = "ashlar-chaos";

/// Replaces this process with the simulator, and so returns only an error.
pub fn sim(args: &SimArgs, as_json: bool) -> Result<Output, CliError> {
    // Cargo puts it beside this program or on the PATH, and the packages put it into `libexec`.
    let program = std::env::current_exe().unwrap_or_default();
    let near = [".", "../libexec/ashlar"].map(|directory| program.with_file_name(directory).join(SIMULATOR));
    let found = near.into_iter().find(|path| path.is_absolute() && path.exists());
    let mut command = Command::new(found.unwrap_or_else(|| SIMULATOR.into()));
    let (first, count) = args.seed.map_or((args.first_seed, args.seeds), |seed| (seed, 1));
    command.args(["sim", "--first-seed", &first.to_string(), "--seeds", &count.to_string()]);
    let jobs = args.jobs.map(|jobs| jobs.to_string());
    for (option, value) in [("--plant", &args.plant), ("--aim", &args.aim), ("--jobs", &jobs)] {
        command.args(value.iter().flat_map(|value| [option, value]));
    }
    for (flag, is_set) in [("--ec", args.ec), ("--trace", args.trace), ("--json", as_json)] {
        command.args(is_set.then_some(flag));
    }
    Err(match command.exec() {
        source if source.kind() == ErrorKind::NotFound => CliError::Precondition {
            what: format!(
                "the simulator is not installed; `cargo install --locked --path chaos` in a checkout of Ashlar {} builds it",
                env!("CARGO_PKG_VERSION")
            ),
        },
        source => CliError::System { what: "cannot start the simulator", source },
    })
}
