//! `ashlar osd inspect` and `fsck`: look at a disk without the cluster. Both only read.

use crate::args::{FsckArgs, InspectArgs, InspectKind};
use crate::error::CliError;
use crate::output::Output;
use ashlar_osd_core::store::fsck::{FsckReport, fsck as check};
use ashlar_osd_core::store::inspect::{InspectWhat, inspect as look};
use std::path::Path;

pub fn inspect(args: &InspectArgs) -> Result<Output, CliError> {
    let store = args.store.on(&args.path).open()?;
    let what = match (args.what, args.chunk) {
        (InspectKind::Superblock, _) => InspectWhat::Superblock,
        (InspectKind::Log, _) => InspectWhat::Log,
        (InspectKind::Checkpoint, _) => InspectWhat::Checkpoint,
        (InspectKind::Directory, _) => InspectWhat::Directory,
        (InspectKind::Pgs, _) => InspectWhat::Pgs,
        (InspectKind::Chunk, Some(chunk)) => InspectWhat::Chunk(chunk),
        (InspectKind::Chunk, None) => {
            return Err(CliError::Usage { what: "specify the chunk as LAYER/INDEX".into() });
        }
    };
    let inspection = look(&mut |at, len| store.read(at, len), what);
    let failure = match (inspection.items.is_empty(), inspection.problems.first()) {
        (true, Some(first)) => Some(format!("{}: {first}", args.path.display())),
        _ => None,
    };
    Ok(Output::new(inspection.to_string(), &inspection).failed(failure))
}

pub fn fsck(args: &FsckArgs) -> Result<Output, CliError> {
    let store = args.store.on(&args.path).open_stopped()?;
    let report = check(&mut |at, len| store.read(at, len), !args.no_data);
    Ok(Output::new(report.to_string(), &report).failed(verdict(&args.path, &report)))
}

fn verdict(path: &Path, report: &FsckReport) -> Option<String> {
    let first = report.problems.first()?;
    Some(match report.problems.len() {
        1 => format!("{}: {first}", path.display()),
        count => format!("{}: {count} problems, the first: {first}", path.display()),
    })
}
