//! `ashlar osd adopt`.

use crate::args::OsdAdoptArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::osd::adopt::{self, Options};
use ashlar_deploy::place::Place;
use serde::Serialize;
use std::path::PathBuf;

pub async fn run(control: &Control, place: &Place, args: OsdAdoptArgs) -> Result<Output, CliError> {
    let (folder, start) = (place.host_for("`osd adopt`")?, args.start);
    let report = adopt::run(control.client(), folder, Options { disks: args.disk, caches: args.cache, start }).await?;
    let (mut lines, mut values) = (Vec::new(), Vec::new());
    for (config, adopted) in report.osds {
        let daemon = format!("osd-{}", config.osd.0);
        let done = if adopted { "was adopted" } else { "is already set up on this host" };
        let next = if start { String::new() } else { format!(" Start it with `{}`.", folder.start_command(&daemon)) };
        lines.push(format!("{} on {} {done}.{next}", config.osd, config.disk.display()));
        values.push(AdoptedJson { osd: config.osd.0, disk: config.disk, adopted, started: start });
    }
    lines.extend(start.then(|| format!("Enabled and running: {}.", report.units.join(", "))));
    Ok(Output::new(lines.join("\n"), values))
}

#[derive(Serialize)]
struct AdoptedJson {
    osd: u32,
    disk: PathBuf,
    /// False if this host had its configuration already.
    adopted: bool,
    started: bool,
}
