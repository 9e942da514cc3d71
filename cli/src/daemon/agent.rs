//! `ashlar agent`. It needs no orderly shutdown, because each of its procedures can be repeated after an interruption.

use crate::args::AgentArgs;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::place::Place;
use std::io;

pub async fn run(place: Option<Place>, args: AgentArgs) -> Result<Output, CliError> {
    super::abort_on_panic();
    if args.until_eof {
        std::thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0);
        });
    }
    let Err(error) = ashlar_deploy::agent::run(Place::or_default(place)?, &args.disk).await;
    Err(error.into())
}
