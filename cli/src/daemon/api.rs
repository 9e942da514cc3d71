//! `ashlar api --config FILE`.

use super::asked_to_end;
use crate::args::DaemonArgs;
use crate::error::CliError;
use crate::output::Output;
use ashlar_api_daemon::SHUTDOWN_GRACE;
use ashlar_deploy::down;
use rustix::thread::disable_transparent_huge_pages;

const _: () =
    assert!(SHUTDOWN_GRACE.as_secs() + 1 < down::STOP_SECONDS, "an API ends by itself before `down` kills it");

pub fn run(args: &DaemonArgs) -> Result<Output, CliError> {
    // Else each corner of its memory that an instance touches counts as 2 MiB. Where the kernel can't, it works as well.
    let _ = disable_transparent_huge_pages(true);
    super::run("api", args, |config| {
        let mut signals = Ok(());
        ashlar_api_daemon::run(config, async { signals = asked_to_end().await })?;
        signals
    })
}
