//! `ashlar chaos run`, `allow` and `clean`: the checker for real clusters.

use crate::args::{AllowArgs, CleanArgs, RunArgs, fault_kinds};
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_checker::{Mirror, Options, Report, Verdict};
use ashlar_deploy::faults::protocol::Kind;
use ashlar_deploy::faults::{obstacles, permit};
use ashlar_deploy::place::Place;
use ashlar_types::format_duration;
use rustix::fs::Access;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

const CLEAN_TIMEOUT: Duration = Duration::from_secs(180);

pub fn run(place: Option<Place>, args: RunArgs) -> Result<Output, CliError> {
    let options = options(Place::or_default(place)?, &args)?;
    if args.dry_run {
        let plan = ashlar_checker::describe_plan(&options)?;
        return Ok(Output::new(plan.join("\n"), PlanJson { seed: options.seed, plan }));
    }
    check_report_path(args.report.as_deref())?;
    let report = ashlar_checker::check(options)?;
    let path = args.report.unwrap_or_else(|| format!("chaos-{}.html", report.run()).into());
    // The verdict is printed even if the page cannot be written.
    let (path, last_line) = match std::fs::write(&path, report.html()) {
        Ok(()) => (Some(&path), format!("The report is in {}.", path.display())),
        Err(error) => (None, format!("The report cannot be written to {}: {error}", path.display())),
    };
    let failure = match report.verdict {
        Verdict::Passed => path.is_none().then(|| last_line.clone()),
        Verdict::Failed => Some("the cluster has failed the check".to_owned()),
        Verdict::Incomplete => Some("the check is incomplete".to_owned()),
    };
    Ok(Output::new(format!("{}\n{last_line}", report.text()), RunJson { result: &report, report: path })
        .failed(failure))
}

fn options(place: Place, args: &RunArgs) -> Result<Options, CliError> {
    let pools: Vec<String> = args.pool.iter().map(ToString::to_string).collect();
    let gateway = |text: &String| match text.split_once('=') {
        Some((name, address)) => (name.to_owned(), Some(address.to_owned())),
        None => (text.clone(), None),
    };
    let gateways: Vec<_> = args.gateway.iter().map(gateway).collect();
    let names = BTreeSet::from_iter(gateways.iter().map(|(name, _)| name));
    if BTreeSet::from_iter(&pools).len() < pools.len() || names.len() < gateways.len() {
        return Err(CliError::Usage { what: "name each pool and each gateway only once".into() });
    }
    if args.power_cut.is_some() && (pools.len() > 1 || gateways.len() > 1) {
        return Err(CliError::Usage { what: "--power-cut uses one pool and one gateway".into() });
    }
    let mirror = args.mirror_peer.as_ref().zip(args.mirror_cluster.clone());
    Ok(Options {
        place,
        seed: args.seed.unwrap_or_else(|| u64::from(uuid::Uuid::new_v4().as_fields().0) % 1_000_000),
        duration: Duration::from_secs(args.duration),
        timeout: Duration::from_secs(args.timeout),
        faults: fault_kinds(&args.faults),
        spared: args.spare.clone(),
        has_outside_faults: args.outside_faults,
        is_forced: args.force,
        pools,
        gateways,
        volumes: args.volumes.into(),
        volume_bytes: args.size,
        rate: args.rate,
        skipped: args.skip.iter().map(|operation| (*operation).into()).collect(),
        has_schedules: args.schedules,
        mirror: mirror.map(|(peer, place)| Mirror { peer: peer.to_string(), place }),
        history_file: args.history.clone(),
        journal: args.power_cut.clone(),
        is_journal_safe: args.same_machine,
    })
}

/// A long run must not end with a report that has no place.
fn check_report_path(path: Option<&Path>) -> Result<(), CliError> {
    if let Some(path) = path.filter(|path| path.symlink_metadata().is_ok()) {
        return Err(CliError::Precondition {
            what: format!("{} exists; name a new file with --report", path.display()),
        });
    }
    let directory = path.and_then(Path::parent).filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let failed = |errno: rustix::io::Errno| CliError::File {
        action: "write the report to",
        path: directory.to_owned(),
        source: errno.into(),
    };
    rustix::fs::access(directory, Access::WRITE_OK).map_err(failed)
}

pub fn allow(place: Option<Place>, args: &AllowArgs) -> Result<Output, CliError> {
    let place = Place::or_default(place)?;
    if args.seconds == 0 {
        permit::withdraw(&place)?;
        return Ok(Output::new("this host allows no faults", AllowedJson::default()));
    }
    let permit = permit::grant(&place, fault_kinds(&args.faults), args.seconds)?;
    let mut impossible = obstacles(&place);
    impossible.retain(|kind, _| permit.faults.contains(kind));
    for (kind, why) in &impossible {
        note(&format!("the fault {kind} is not possible at present: {why}"));
    }
    let kinds = Vec::from_iter(permit.faults.iter().map(Kind::to_string)).join(", ");
    let time = format_duration(args.seconds);
    let json = AllowedJson { faults: permit.faults, until: Some(permit.until), impossible };
    Ok(Output::new(format!("for {time}, this host allows these faults: {kinds}"), json))
}

pub fn clean(place: Option<Place>, args: &CleanArgs) -> Result<Output, CliError> {
    let deleted = ashlar_checker::clean(&Place::or_default(place)?, args.run, CLEAN_TIMEOUT)?;
    let text = match deleted.is_empty() {
        true => format!("run {} has left no volume", args.run),
        false => Vec::from_iter(deleted.iter().map(|name| format!("volume {name} deleted"))).join("\n"),
    };
    Ok(Output::new(text, CleanedJson { deleted }))
}

#[derive(Serialize)]
struct PlanJson {
    seed: u64,
    plan: Vec<String>,
}

#[derive(Serialize)]
struct RunJson<'a> {
    #[serde(flatten)]
    result: &'a Report,
    report: Option<&'a PathBuf>,
}

#[derive(Default, Serialize)]
struct AllowedJson {
    faults: BTreeSet<Kind>,
    until: Option<u64>,
    impossible: BTreeMap<Kind, String>,
}

#[derive(Serialize)]
struct CleanedJson {
    deleted: BTreeSet<String>,
}
