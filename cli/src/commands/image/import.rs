//! `ashlar volume import`: makes a volume of a file.

mod diff;

use crate::args::{ImportArgs, JobArgs};
use crate::commands::job;
use crate::commands::protect::mirrored;
use crate::commands::security::key;
use crate::commands::volume::{mode, reserve, sectors};
use crate::control::Control;
use crate::error::{CliError, reasons};
use crate::output::{Output, note};
use crate::transfer::{CopyError, Disk, Progress, WAITING_FOR_ROOM, attach, interrupts, open_source};
use ashlar_images::{AtMargin, Before, Diffs, Source, SourceError, TransferError, fill};
use ashlar_types::control::{AttachMode, ControlError, ControlRequest, DiskMode, Provision, VolumeInfo, VolumeState};
use ashlar_types::{BlockError, DiskName, Name, SectorSize, format_bytes};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use std::time::Duration;

/// As long as a takeover may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// Whether trying again can't help: then nothing is left of the volume.
fn is_final(error: &CopyError) -> bool {
    let CopyError::Transfer(error) = error else { return false };
    matches!(
        error,
        TransferError::Source(_) | TransferError::NoRoom(_) | TransferError::Volume { source: BlockError::NoSpace, .. }
    )
}

pub async fn run(control: &Control, args: ImportArgs) -> Result<Output, CliError> {
    let (name, pool, disk_mode, resume) = (args.name.clone(), args.pool.clone(), args.disk_mode, args.resume);
    let provision = args.provision.map(Provision::from);
    mode::check(provision.unwrap_or_default(), disk_mode.map(Into::into).unwrap_or_default())?;
    let failed = |error: &CopyError, what_now: String| {
        let (name, reason) = (name.clone(), reasons(error));
        CliError::Import { name, reason, what_now }
    };
    let mut interrupt = interrupts()?;
    // Only a diff can go into an existing volume, and its first bytes show whether it is one.
    let is_taken = !resume && is_name_taken(control, &name).await?;
    if is_taken && args.format.is_some() {
        return Err(exists(&name));
    }
    let source = tokio::select! {
        // Ctrl-C also ends the program that feeds a pipe, and that end is not the image's.
        biased;
        _ = interrupt.recv() => Err(CopyError::Interrupted),
        source = open_source(&args, if is_taken { Diffs::Required } else { Diffs::Allowed }) => source,
    };
    let source = source.map_err(|error| match error {
        CopyError::Transfer(TransferError::Source(SourceError::NoDiff { .. })) => exists(&name),
        error => failed(&error, String::new()),
    })?;
    if let Some(header) = source.diff().cloned() {
        return Box::pin(diff::run(control, &args, header, source, interrupt)).await;
    }
    let size = source
        .check_size(args.volume_bytes())
        .map_err(|error| failed(&TransferError::from(error).into(), String::new()))?;
    let wanted = args.sector_size.or(source.sector_size());
    let sector_size = match resume {
        true => resumed_sector_size(control, &name, wanted).await?,
        false => wanted.unwrap_or_default(),
    };
    warn_of_doubts(&source, sector_size, args.sector_size.is_some());
    let (size, parts) = (sector_size.round_up(size), source.parts());
    if resume {
        check_volume(control, &name, size, pool.as_ref()).await?;
        if args.encrypt && !control.volume(name.clone()).await?.properties.encrypted {
            let what = format!("volume {name} is not encrypted; run `ashlar volume encrypt {name}` first");
            return Err(CliError::Precondition { what });
        }
        // Half an import would replace the replica's last good point.
        mirrored::check_not_mirrored(control, &name, "import into").await?;
    } else {
        create(control, &name, size, sector_size, pool, provision.unwrap_or_default(), args.encrypt).await?;
    }
    if let Some(provision) = provision.filter(|_| resume) {
        set_provision(control, &name, before_copy(provision)).await?;
    }
    let disk = DiskName::from(name.clone());
    let disk = match attach_for_import(control, &disk).await {
        Ok(disk) => disk,
        Err(error) => {
            if !resume {
                undo(control, &name).await;
            }
            return Err(error);
        }
    };
    let mut progress = Progress::new(format!("importing {name}"), disk.size());
    let (format, before) = (source.format(), if resume { Before::Anything } else { Before::Zeroes });
    let copied = tokio::select! {
        copied = fill(&disk, source, before, AtMargin::Pause, |bytes| progress.add(bytes)) => copied.map_err(CopyError::from),
        never = disk.watch_pauses(|is_paused| if is_paused { progress.note(WAITING_FOR_ROOM) }) => match never {},
        _ = interrupt.recv() => Err(CopyError::Interrupted),
    };
    progress.end();
    let detached = disk.detach().await;
    let written = match copied {
        Ok(written) => written,
        Err(error) if is_final(&error) && !resume => {
            let what_now = undo(control, &name).await;
            return Err(failed(&error, what_now));
        }
        Err(error) => {
            return Err(failed(&error, "; repeat the command with --resume to continue".to_owned()));
        }
    };
    detached.inspect_err(|_| note(&format!("{name} may still be attached; repeat the command with --resume")))?;
    if provision == Some(Provision::Eager) {
        let volume = set_provision(control, &name, Provision::Eager).await?;
        tokio::select! {
            zeroed = job::zeroed(control, volume, JobArgs { rate: None, no_wait: false }) => zeroed?,
            _ = interrupt.recv() => {
                let mode = if disk_mode.is_some() { ", but --disk-mode has not been applied" } else { "" };
                let what_now = format!("; the image is complete and the zeroing continues (see `ashlar job list`){mode}");
                return Err(failed(&CopyError::Interrupted, what_now));
            }
        };
    }
    if let Some(mode) = disk_mode {
        // Not before: what is written to a non-persistent one is dropped.
        let volume = control.volume(name.clone()).await?;
        mode::set_new(control, volume, mode.into(), PATIENCE).await?;
    }
    let seconds = progress.elapsed().as_secs_f64();
    let joined = if parts > 1 { format!(" in {parts} parts") } else { String::new() };
    let text = format!(
        "volume {name} imported from a {format} image{joined}: {}{}, {} written, in {seconds:.1} s",
        format_bytes(size),
        sectors::clause(sector_size),
        format_bytes(written)
    );
    let value = ImportJson {
        name,
        size,
        sector_size,
        format: format.to_string(),
        parts: parts.max(1),
        written_bytes: written,
        seconds,
    };
    Ok(Output::new(text, value))
}

/// Keeps schedules, backups and mirrors from copying half an import. A hypervisor's certificate does not allow that request.
async fn attach_for_import(control: &Control, name: &DiskName) -> Result<Disk, CliError> {
    let id = Disk::gateway_name("import", name);
    let disk = attach(control, name, id.clone(), AttachMode::Exclusive, false).await?;
    if !control.is_gateway()
        && let Err(error) = Disk::begin_overwrite(control.client(), &name.volume, &id).await
    {
        // The first error is the more useful one.
        let _ = disk.detach().await;
        return Err(error.into());
    }
    Ok(disk)
}

/// The volume of an interrupted import keeps its sector size. Fails if another one is wanted.
async fn resumed_sector_size(
    control: &Control,
    name: &Name,
    wanted: Option<SectorSize>,
) -> Result<SectorSize, CliError> {
    let has = control.volume(name.clone()).await?.properties.sector_size;
    match wanted.filter(|wanted| *wanted != has) {
        None => Ok(has),
        Some(wanted) => Err(CliError::Precondition {
            what: format!(
                "cannot resume the import: volume {name} has {has}-byte sectors, not {wanted}; import into a new \
                 volume, or use --sector-size {has}"
            ),
        }),
    }
}

fn warn_of_doubts(source: &Source, sector_size: SectorSize, is_given: bool) {
    if source.parts() == 1 {
        note("the image is named like the first part of a split image, but no other part was found");
    }
    match source.sector_size() {
        Some(needed) if needed != sector_size => note(&format!(
            "the image's partition table is for {needed}-byte sectors, so a guest will not find its partitions"
        )),
        _ if source.is_4kn_device() && sector_size == SectorSize::Bytes512 && !is_given => note(
            "the device has 4096-byte sectors, but no partition table for them, so the volume gets 512-byte sectors; \
             --sector-size 4096 overrides that",
        ),
        _ => {}
    }
}

/// Whatever else keeps the volume from being created is reported when that is tried.
async fn is_name_taken(control: &Control, name: &Name) -> Result<bool, CliError> {
    match control.volume(name.clone()).await {
        Ok(volume) => Ok(matches!(volume.state, VolumeState::Available | VolumeState::Attached)),
        Err(CliError::Control(ControlClientError::Refused(_))) => Ok(false),
        Err(error) => Err(error),
    }
}

fn exists(name: &Name) -> CliError {
    ControlClientError::Refused(ControlError::Exists { what: "volume".to_owned(), name: name.to_string() }).into()
}

/// The zeroes of an eager volume are written behind the data, not below it.
fn before_copy(provision: Provision) -> Provision {
    match provision {
        Provision::Thin => Provision::Thin,
        Provision::Lazy | Provision::Eager => Provision::Lazy,
    }
}

/// With its space, where it is to have that; else nothing is left of it.
async fn create(
    control: &Control,
    name: &Name,
    size: u64,
    sector_size: SectorSize,
    pool: Option<Name>,
    provision: Provision,
    encrypt: bool,
) -> Result<(), CliError> {
    let request = ControlRequest::VolumeCreate {
        name: name.clone(),
        size,
        pool,
        provision: before_copy(provision),
        wipe_freed: false,
    };
    let volume = control.call(request.encrypted_if(encrypt)).await?;
    key::tell_if_encrypted(control, &volume).await;
    let volume = sectors::set(control, volume, sector_size).await?;
    match reserve::wait(control, volume, PATIENCE).await {
        Ok(_) => Ok(()),
        Err(error) => {
            if matches!(error, CliError::StillReserving { .. }) {
                undo(control, name).await;
            }
            Err(error)
        }
    }
}

async fn set_provision(control: &Control, name: &Name, provision: Provision) -> Result<VolumeInfo, CliError> {
    let request = ControlRequest::VolumeSet { name: name.clone(), provision };
    let volume: VolumeInfo = control.call(request).await?;
    let volume = reserve::wait(control, volume, PATIENCE).await?;
    match volume.provision == provision {
        true => Ok(volume),
        false => Err(CliError::NotReserved { name: name.to_string() }),
    }
}

/// Deletes what was made of the volume, and says so.
async fn undo(control: &Control, name: &Name) -> String {
    match control.ask(ControlRequest::VolumeDelete { name: name.clone(), with_snapshots: false }).await {
        Ok(_) => "; the incomplete volume was deleted".to_owned(),
        // Why the import failed is more to the point than what this met.
        Err(_) => format!("; `ashlar volume delete {name}` removes the incomplete volume"),
    }
}

async fn check_volume(control: &Control, name: &Name, size: u64, pool: Option<&Name>) -> Result<(), CliError> {
    match control.volume(name.clone()).await? {
        volume if pool.is_some_and(|pool| *pool != volume.pool_name) => {
            Err(CliError::Precondition { what: format!("volume {name} is in pool {}", volume.pool_name) })
        }
        volume if volume.disk_mode == DiskMode::IndependentNonpersistent => {
            let mode = volume.disk_mode.word();
            Err(CliError::Precondition {
                what: format!(
                    "volume {name} is {mode} and would discard the import; run `ashlar volume set {name} --disk-mode dependent` first"
                ),
            })
        }
        volume if volume.size == size => Ok(()),
        volume => {
            let (has, needs) = (format_bytes(volume.size), format_bytes(size));
            let what = format!("cannot resume the import: volume {name} is {has}, but the image is {needs}");
            Err(CliError::Precondition { what })
        }
    }
}

#[derive(Serialize)]
struct ImportJson {
    name: Name,
    size: u64,
    sector_size: SectorSize,
    format: String,
    parts: usize,
    written_bytes: u64,
    seconds: f64,
}
