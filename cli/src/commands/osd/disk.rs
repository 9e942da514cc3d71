//! `ashlar osd create`.

use crate::args::OsdCreateArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_deploy::config::{ConfigFile as _, OsdDaemonConfig};
use ashlar_deploy::osd::create::{self, Options, Planned};
use ashlar_deploy::place::Place;
use ashlar_types::format_bytes;
use serde::Serialize;
use serde_json::Value;
use std::path::PathBuf;

pub async fn create(control: &Control, place: &Place, args: OsdCreateArgs) -> Result<Output, CliError> {
    let options = Options {
        disks: args.disk,
        osds_per_disk: args.osds_per_disk,
        cache: args.cache,
        auto_cache: args.auto_cache,
        cache_bytes: args.cache_size,
        bytes: args.size,
        preallocate: args.preallocate,
        wipe: args.wipe,
        host: args.host,
        rack: args.rack,
        zone: args.zone,
        class: args.class,
        weight: args.weight,
        start: args.start,
    };
    if args.dry_run {
        return Ok(show_plan(create::plan(control.client(), place, options).await?));
    }
    let report = create::run(control.client(), place, options).await?;
    let is_single = !args.all_available && report.osds.len() == 1;
    let (mut lines, mut osds) = (Vec::new(), Vec::new());
    for (planned, config) in report.osds {
        lines.push(describe(place, &planned, &config, args.start, is_single));
        osds.push(CreatedOsdJson {
            osd: config.osd.0,
            created: !planned.exists(),
            disk: planned.disk,
            started: args.start,
            config: config.to_json(),
            config_toml: config.to_toml(),
        });
    }
    lines.extend(args.start.then(|| format!("Enabled and running: {}.", report.units.join(", "))));
    lines.extend(report.pool);
    let text = lines.join("\n");
    Ok(if is_single { Output::new(text, &osds[0]) } else { Output::new(text, osds) })
}

fn show_plan(planned: Vec<Planned>) -> Output {
    let (mut table, mut values) = (Table::new(&["DISK", "OSD SIZE", "CACHE"]), Vec::new());
    for Planned { disk, bytes, cache, .. } in planned.into_iter().filter(|osd| !osd.exists()) {
        table.row([disk.display().to_string(), format_bytes(bytes), cache.as_ref().map_or("-".into(), describe_cache)]);
        let (cache, cache_bytes) = cache.unzip();
        values.push(PlannedOsdJson { disk, bytes, cache, cache_bytes });
    }
    Output::new(if values.is_empty() { "All these OSDs exist already.".into() } else { table.render() }, values)
}

pub fn describe_cache((drive, bytes): &(PathBuf, u64)) -> String {
    format!("{} on {}", format_bytes(*bytes), drive.display())
}

fn describe(place: &Place, planned: &Planned, config: &OsdDaemonConfig, is_started: bool, is_single: bool) -> String {
    let (id, disk, cluster, toml) = (config.osd, planned.disk.display(), config.cluster, config.to_toml());
    let Place::Host(folder) = place else {
        let next = "save this, correct the addresses, and run `ashlar osd --config FILE`";
        return format!("# {id} of cluster {cluster}: {next}.\n{toml}");
    };
    let daemon = format!("osd-{}", id.0);
    let (file, start) = (folder.config(&daemon), folder.start_command(&daemon));
    let done = match &planned.cache {
        _ if planned.exists() => format!("already exists on {disk}, and is unchanged"),
        Some(cache) => format!("was created on {disk}, with a cache of {}", describe_cache(cache)),
        None => format!("was created on {disk}"),
    };
    match (is_started, is_single) {
        (true, _) => format!("{id} {done}."),
        (false, true) => format!(
            "# {id} of cluster {cluster} {done}.\n# This is saved as {}; run `{start}`.\n{toml}",
            file.display()
        ),
        (false, false) => format!("{id} {done}. Start it with `{start}`."),
    }
}

#[derive(Serialize)]
struct PlannedOsdJson {
    disk: PathBuf,
    bytes: u64,
    cache: Option<PathBuf>,
    cache_bytes: Option<u64>,
}

#[derive(Serialize)]
struct CreatedOsdJson {
    osd: u32,
    disk: PathBuf,
    /// False if an earlier command created it.
    created: bool,
    started: bool,
    config: Value,
    config_toml: String,
}
