//! `ashlar gateway --config FILE`.

use super::asked_to_end;
use crate::args::{DaemonArgs, TakeOverArgs};
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::{config, down, process};
use ashlar_gateway::SHUTDOWN_TIME_MAX;
use ashlar_gateway::restart::{self, Invocation};
use rustix::thread::disable_transparent_huge_pages;
use serde_json::Value;

const _: () =
    assert!(SHUTDOWN_TIME_MAX.as_secs() < down::STOP_SECONDS, "a gateway ends by itself before `down` kills it");

pub fn run(args: &DaemonArgs, take_over: &TakeOverArgs) -> Result<Output, CliError> {
    if let Some(version) = take_over.try_take_over {
        return Ok(Output::new(restart::try_take_over(&config::load(&args.config)?, version)?, Value::Null));
    }
    // Else each corner of its memory that a request touches counts as 2 MiB. Where the kernel can't, it works as well.
    let _ = disable_transparent_huge_pages(true);
    let mut arguments = vec!["gateway".into(), "--config".into(), (&args.config).into()];
    arguments.extend(super::log::settings::forwarded(args));
    let invocation = Invocation { find_binary: process::own_program, arguments, takes_over: take_over.take_over };
    super::run("gateway", args, |config| {
        let mut signals = Ok(());
        ashlar_gateway::run_as_process(config, &invocation, async { signals = asked_to_end().await })?;
        signals
    })
}
