//! `ashlar volume set`: when a volume gets its space, and its size. To shrink one that nobody has (else: shrink.rs) this process takes it for itself,
//! looks at what lies behind the new end and discards it, so that a volume that grows again reads as zeroes there.

use super::{if_reserved, mode, provision_word, reserve, sectors, shrink, volume_json, wipe_freed};
use crate::args::{SwitchArg, VolumeSetArgs};
use crate::commands::protect::mirrored;
use crate::commands::{job, snapshot};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use crate::transfer::{Disk, attach, detach, interrupts};
use ashlar_types::control::{AttachMode, ControlError, ControlRequest, DiskMode, Provision, VolumeInfo};
use ashlar_types::job::{JobInfo, JobKind};
use ashlar_types::{BLOCK_BYTES, BlockError, DiskName, Name, format_bytes};
use ashlar_wire_control::ControlClientError;
use std::time::Duration;

/// Looked at, and discarded, at a time.
const STEP_BYTES: u64 = 1 << 30;

pub async fn run(control: &Control, args: VolumeSetArgs) -> Result<Output, CliError> {
    let VolumeSetArgs {
        name,
        provision,
        disk_mode,
        sector_size,
        wipe_freed,
        size,
        shrink: may_shrink,
        force,
        reserve,
        job: how,
    } = args;
    job::check(provision.map(Into::into), may_shrink, how)?;
    let patience = Duration::from_secs(reserve.timeout);
    let mut volume = control.volume(name.clone()).await?;
    mirrored::check_disk_mode(control, &name, disk_mode.map(Into::into)).await?;
    match size.map(|size| size.for_volume(&volume)) {
        Some(size) if size < volume.size => mirrored::check_not_mirrored(control, &name, "shrink").await?,
        Some(_) => mirrored::check_not_replica(control, &name, "extend").await?,
        None => {}
    }
    // Before anything that counts as use.
    if let Some(sector_size) = sector_size {
        volume = sectors::set(control, volume, sector_size).await?;
    }
    let (mut shrinking, mut undo) = (None, None);
    // Before anything that frees something.
    if let Some(switch) = wipe_freed.filter(|switch| switch.is_on()) {
        volume = wipe_freed::set(control, volume, switch.is_on()).await?;
    }
    // Who becomes persistent may be shrunk and made eager then; who becomes non-persistent is what it shall be before.
    let mode = disk_mode.map(DiskMode::from);
    let is_last = mode == Some(DiskMode::IndependentNonpersistent);
    if let Some(mode) = mode.filter(|_| !is_last) {
        volume = mode::set(control, volume, mode, patience).await?;
    }
    if let Some(size) = size.map(|size| size.for_volume(&volume)) {
        if size < volume.size && may_shrink && force {
            undo = shrink::keep_contents(control, &name, patience).await?;
        }
        volume = match size < volume.size {
            true if may_shrink && shrink::is_in_use(&volume) => {
                let (now, job) = shrink::run(control, &volume, size, force, how).await?;
                shrinking = job.map(|job| job.id);
                now
            }
            true if may_shrink => shrink_unused(control, &volume, size, force).await?,
            true => {
                let (has, way) = (format_bytes(volume.size), "use --shrink to make it smaller");
                return Err(CliError::Usage {
                    what: format!("volume {name} is {has}, larger than the requested size; {way}"),
                });
            }
            false if may_shrink && size > volume.size => {
                let has = format_bytes(volume.size);
                let what =
                    format!("volume {name} is {has}, smaller than the requested size; omit --shrink to extend it");
                return Err(CliError::Usage { what });
            }
            false => {
                let request = ControlRequest::VolumeExtend { name: name.clone(), size };
                let was = volume.provision;
                let volume: VolumeInfo = control.call(request).await?;
                let volume = reserve::wait(control, volume, patience).await?;
                if was != Provision::Thin && volume.provision == Provision::Thin {
                    let done = format!("volume {name} was extended to {}", format_bytes(volume.size));
                    return Err(CliError::BecameThin { name: name.to_string(), done });
                }
                volume
            }
        };
    }
    if let Some(provision) = provision {
        let request = ControlRequest::VolumeSet { name, provision: provision.into() };
        volume = control.call(request).await?;
        volume = reserve::wait(control, volume, patience).await?;
        if volume.provision != provision.into() {
            return Err(CliError::NotReserved { name: volume.name.to_string() });
        }
        volume = job::zeroed(control, volume, how).await?;
    }
    if let Some(mode) = mode.filter(|_| is_last) {
        volume = mode::set(control, volume, mode, patience).await?;
    }
    if let Some(switch) = wipe_freed.filter(|switch| !switch.is_on()) {
        volume = wipe_freed::set(control, volume, switch.is_on()).await?;
    }
    let (size, how) = (format_bytes(volume.size), provision_word(volume.provision));
    let wipes = match wipe_freed.map(SwitchArg::is_on) {
        None => "",
        Some(true) => "; freed blocks are overwritten",
        Some(false) => "; freed blocks are not overwritten",
    };
    let and = disk_mode.map_or(String::new(), |_| format!(" and {}", volume.disk_mode.word()));
    let begun = shrinking.map_or(String::new(), |job| format!("; {job} is shrinking it"));
    let sectors = sector_size.map_or(String::new(), |size| format!(", with {size}-byte sectors"));
    let text =
        format!("volume {} is now {how}{and}, size {size}{}{sectors}{wipes}{begun}", volume.name, if_reserved(&volume));
    Ok(Output::new(text + &snapshot::way_back(undo.as_ref()), volume_json(&volume)))
}

/// While a volume is written with zeroes its worker would go on behind the new end, where this process has discarded already, and nobody would give that
/// space back. So the job is paused, which fences the worker before the disk is given to us, and goes on in the end.
async fn shrink_unused(control: &Control, volume: &VolumeInfo, size: u64, force: bool) -> Result<VolumeInfo, CliError> {
    if volume.disk_mode == DiskMode::IndependentNonpersistent {
        // The metadata service would say so when the end is discarded already.
        let (name, why) = (&volume.name, "its base would still hold the data beyond the new size");
        let way = "add `--disk-mode dependent` to the command";
        let what = format!("volume {name} is {} and cannot be shrunk: {why}; {way}", volume.disk_mode.word());
        return Err(CliError::Precondition { what });
    }
    let job = job::of_volume(control, volume.id).await?.filter(|job| job.kind == JobKind::Zero && !job.paused);
    let Some(job) = job else { return shrink_at_rest(control, volume, size, force).await };
    let mut interrupt = interrupts()?;
    match set_paused(control, &job, true).await {
        Ok(()) => {}
        // It has just ended.
        Err(CliError::Control(ControlClientError::Refused(ControlError::NotFound { .. }))) => {
            return shrink_at_rest(control, volume, size, force).await;
        }
        Err(error) => {
            // It may have been heard all the same.
            resume(control, &job).await;
            return Err(error);
        }
    }
    let shrunk = tokio::select! {
        shrunk = shrink_at_rest(control, volume, size, force) => shrunk,
        _ = interrupt.recv() => {
            let name = &volume.name;
            let way = format!("release it with `ashlar volume detach {name}`, and check its size with `ashlar volume show {name}`");
            Err(CliError::Unavailable { what: format!("interrupted while volume {name} was being shrunk; {way}") })
        }
    };
    resume(control, &job).await;
    shrunk
}

async fn set_paused(control: &Control, job: &JobInfo, paused: bool) -> Result<(), CliError> {
    job::ask(control, ControlRequest::JobSet { job: job.id, rate: job.rate, paused }).await.map(drop)
}

/// What was shrunk, or not, is more than that.
async fn resume(control: &Control, job: &JobInfo) {
    match set_paused(control, job, false).await {
        // Given up meanwhile.
        Err(CliError::Control(ControlClientError::Refused(ControlError::NotFound { .. }))) => {}
        Err(error) => {
            note(&format!("{} is still paused: {error}; resume it with `ashlar job resume {}`", job.id, job.id));
        }
        Ok(()) => {}
    }
}

async fn shrink_at_rest(
    control: &Control,
    volume: &VolumeInfo,
    size: u64,
    force: bool,
) -> Result<VolumeInfo, CliError> {
    let name = DiskName::from(volume.name.clone());
    let gateway = Disk::gateway_name("shrink", &name);
    let disk = attach(control, &name, gateway.clone(), AttachMode::Exclusive, false).await?;
    let shrunk = match clear(&disk, &volume.name, size, force).await {
        Ok(()) => {
            let request = ControlRequest::VolumeShrink { name: volume.name.clone(), size, gateway: gateway.clone() };
            control.call(request).await
        }
        Err(error) => Err(error),
    };
    let detached = detach(disk, &name, &gateway).await;
    let shrunk = shrunk?;
    detached?;
    Ok(shrunk)
}

/// Discards all from `end` on. Of the block in which the end lies only what is behind it counts and is cleared; whole blocks are given up without being
/// read.
async fn clear(disk: &Disk, name: &Name, end: u64, force: bool) -> Result<(), CliError> {
    let failed = |source: BlockError| CliError::Shrink { name: name.clone(), source };
    let refuse = |at: u64| {
        let what =
            format!("volume {name} has data beyond {end} bytes, starting at {at}; use --force to shrink it anyway");
        Err(CliError::Precondition { what })
    };
    let whole = end.next_multiple_of(BLOCK_BYTES.into()).min(disk.size());
    if end < whole {
        let len = u32::try_from(whole - end).expect("less than a block");
        let tail = disk.read(end, len).await.map_err(failed)?;
        if let Some(first) = tail.iter().position(|byte| *byte != 0) {
            if !force {
                return refuse(end + first as u64);
            }
            disk.zero(end, len.into()).await.map_err(failed)?;
        }
    }
    let mut at = whole;
    while at < disk.size() {
        for extent in disk.extents(at, (disk.size() - at).min(STEP_BYTES)).await.map_err(failed)? {
            if !extent.zero && !force {
                return refuse(at);
            }
            if !extent.zero {
                disk.zero(at, extent.len).await.map_err(failed)?;
            }
            at += extent.len;
        }
    }
    disk.flush().await.map_err(failed)
}
