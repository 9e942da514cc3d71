//! Applies an RBD diff so that no host can attach a part of it (docs/guide/images.md#rbd-diffs).
//!
//! A new volume is filled under a temporary name. An existing one stays attached until it is complete, or has been
//! reverted. Both names are unique to the attempt, so an attempt that was taken over cannot undo its successor's work.

use super::{ImportJson, create, exists, is_name_taken};
use crate::args::ImportArgs;
use crate::commands::protect::mirrored;
use crate::commands::{barrier, snapshot};
use crate::control::Control;
use crate::error::{CliError, reasons};
use crate::output::Output;
use crate::transfer::{CopyError, Disk, Progress, WAITING_FOR_ROOM};
use ashlar_client::{Cluster, Observer, OpenError};
use ashlar_images::{AtMargin, Before, DiffHeader, Source, TransferError, fill};
use ashlar_system::random;
use ashlar_trust::unix_now;
use ashlar_types::control::{AttachMode, ControlRequest, DiskMode, Provision, SnapshotInfo, VolumeInfo};
use ashlar_types::{BootId, DiskName, Name, format_bytes};
use serde::Serialize;
use std::sync::Arc;
use tokio::signal::unix::Signal;
use tokio::time::Instant;

/// Starts the names of attempts. They go on with the id of the base or the name of the new volume, and a random number.
const PREFIX: &str = "unfinished-import-";
/// The most that one layer query covers.
const QUERY_BYTES: u64 = 1 << 40;

struct Attempt<'a> {
    control: &'a Control,
    cluster: Cluster,
    /// The name that the user has given.
    name: &'a Name,
    /// The name under which the volume is written.
    volume: Name,
    gateway: String,
    boot: BootId,
    /// The snapshot that the diff continues.
    base: Option<SnapshotInfo>,
}

pub async fn run(
    control: &Control,
    args: &ImportArgs,
    header: DiffHeader,
    source: Source,
    interrupt: Signal,
) -> Result<Output, CliError> {
    check_options(args)?;
    let (name, started) = (&args.name, Instant::now());
    let (base, sector_size) = match &header.from {
        Some(from) => {
            let (volume, base) = find_base(control, args, &header, from).await?;
            (Some(base), volume.properties.sector_size)
        }
        None if is_name_taken(control, name).await? => return Err(exists(name)),
        None => (None, args.sector_size.unwrap_or_default()),
    };
    let (size, attempt) = (sector_size.round_up(header.size), Attempt::new(control, name, base).await?);
    attempt.undo_earlier().await?;
    match &attempt.base {
        Some(base) => attempt.check_is_at(base).await?,
        None => {
            let pool = args.pool.clone();
            create(control, &attempt.volume, size, sector_size, pool, Provision::Thin, args.encrypt).await?;
        }
    }
    attempt.attach().await?;
    let applied = async {
        let written = attempt.write(source, size, interrupt).await?;
        if let Some(to) = &header.to {
            attempt.take_snapshot(to).await?;
        }
        Ok::<_, CliError>(written)
    };
    let written_bytes = match applied.await {
        Ok(written) => written,
        Err(error) => return Err(attempt.undo(error).await),
    };
    attempt.finish().await?;

    let seconds = started.elapsed().as_secs_f64();
    let taken = header.to.as_ref().map(|to| format!("; snapshot {name}@{to} created")).unwrap_or_default();
    let text = format!(
        "RBD diff applied to volume {name}: {}, {} written, in {seconds:.1} s{taken}",
        format_bytes(size),
        format_bytes(written_bytes)
    );
    let format = "rbd-diff".to_owned();
    let import = ImportJson { name: name.clone(), size, sector_size, format, parts: 1, written_bytes, seconds };
    Ok(Output::new(text, DiffJson { import, from_snapshot: header.from, to_snapshot: header.to }))
}

fn check_options(args: &ImportArgs) -> Result<(), CliError> {
    let later = "use `ashlar volume set` after the last diff";
    let refused = [
        (args.size.is_some(), "--size", "it states the size"),
        (args.resume, "--resume", "repeat an interrupted import without that option"),
        (args.provision.is_some(), "--provision", later),
        (args.disk_mode.is_some(), "--disk-mode", later),
    ];
    match refused.into_iter().find(|(is_given, ..)| *is_given) {
        Some((_, option, way)) => {
            Err(CliError::Usage { what: format!("{option} does not apply to an RBD diff; {way}") })
        }
        None => Ok(()),
    }
}

fn refuse(name: &Name, why: &str) -> CliError {
    CliError::Precondition { what: format!("cannot apply the diff to volume {name}: {why}") }
}

/// Checks all that the metadata can tell, and changes nothing.
async fn find_base(
    control: &Control,
    args: &ImportArgs,
    header: &DiffHeader,
    from: &Name,
) -> Result<(VolumeInfo, SnapshotInfo), CliError> {
    let name = &args.name;
    if !is_name_taken(control, name).await? {
        let what = format!("volume {name} does not exist, and the diff starts at its snapshot {from}");
        return Err(CliError::NotFound { what: format!("{what}; import the earlier diffs first") });
    }
    let volume = control.volume(name.clone()).await?;
    let snapshots = snapshot::list(control, Some(name.clone())).await?;
    let Some(base) = snapshots.iter().find(|snapshot| snapshot.name == *from) else {
        return Err(refuse(name, &format!("it has no snapshot {from}, at which the diff starts")));
    };
    // Half an import would replace the replica's last good point.
    mirrored::check_not_mirrored(control, name, "import into").await?;
    let sector_size = volume.properties.sector_size;
    let why = if let Some(to) = snapshots.iter().find(|snapshot| Some(&snapshot.name) == header.to.as_ref()) {
        format!("it already has a snapshot {}, at which the diff ends", to.name)
    } else if sector_size.round_up(header.size) < base.size {
        let sizes = format!("from {} to {} bytes", base.size, header.size);
        format!("the diff would shrink it {sizes}; import a diff without --from-snap into a new volume")
    } else if volume.disk_mode == DiskMode::IndependentNonpersistent {
        format!("it is {}, and would discard the diff", volume.disk_mode.word())
    } else if args.pool.as_ref().is_some_and(|pool| *pool != volume.pool_name) {
        format!("it is in pool {}", volume.pool_name)
    } else if args.sector_size.is_some_and(|wanted| wanted != sector_size) {
        format!("it has {sector_size}-byte sectors")
    } else if args.encrypt && !volume.properties.encrypted {
        format!("it is not encrypted; run `ashlar volume encrypt {name}` first")
    } else {
        return Ok((volume, base.clone()));
    };
    Err(refuse(name, &why))
}

impl<'a> Attempt<'a> {
    async fn new(control: &'a Control, name: &'a Name, base: Option<SnapshotInfo>) -> Result<Attempt<'a>, CliError> {
        let mut drawn = [0; 8];
        random::fill(&mut drawn)?;
        let boot = BootId(u64::from_le_bytes(drawn));
        let subject = base.as_ref().map_or_else(|| name.to_string(), |base| base.id.0.to_string());
        let gateway = format!("{PREFIX}{subject:.200}-{:08x}", boot.0 as u32);
        let volume = match base {
            Some(_) => name.clone(),
            None => Name::new(&gateway).expect("it is made of a name and digits"),
        };
        let cluster = Cluster::connect(Arc::new(control.client().clone())).await?;
        Ok(Attempt { control, cluster, name, volume, gateway, boot, base })
    }

    fn disk(&self) -> DiskName {
        self.volume.clone().into()
    }

    /// Whether this is the name of an attempt with the same subject.
    fn is_like(&self, other: &str) -> bool {
        other.rsplit_once('-').map(|(stem, _)| stem) == self.gateway.rsplit_once('-').map(|(stem, _)| stem)
    }

    /// Removes what killed attempts have left, and fences one that still runs.
    async fn undo_earlier(&self) -> Result<(), CliError> {
        if self.base.is_none() {
            for volume in self.control.volumes().await?.into_iter().filter(|it| self.is_like(it.name.as_str())) {
                match holder(&volume) {
                    Some(gateway) if gateway == volume.name.as_str() => self.discard(&volume).await?,
                    // An operator may have accepted the partial data, and used the volume. If it cannot go, it stays.
                    _ => drop(self.control.ask(ControlRequest::clean_up_to_bin(volume.name, unix_now())).await),
                }
            }
            return Ok(());
        }
        let volume = self.control.volume(self.volume.clone()).await?;
        match holder(&volume) {
            None => Ok(()),
            Some(gateway) if self.is_like(gateway) => self.discard(&volume).await,
            Some(gateway) if gateway.starts_with(PREFIX) => Err(refuse(
                self.name,
                "the import of a diff from another snapshot is unfinished; repeat that one first",
            )),
            Some(gateway) => Err(refuse(self.name, &format!("it is attached to {gateway}"))),
        }
    }

    /// Drops what was written to a volume that an attempt has attached.
    async fn discard(&self, volume: &VolumeInfo) -> Result<(), CliError> {
        let name = volume.name.clone();
        let Some(base) = &self.base else {
            self.control
                .ask(ControlRequest::Detach { name: name.clone().into(), gateway: Some(name.to_string()) })
                .await?;
            // A schedule for the whole pool may have taken snapshots of it.
            return self.control.ask(ControlRequest::VolumeDelete { name, with_snapshots: true }).await.map(drop);
        };
        // This ends the attachment in the same step.
        self.control
            .ask(ControlRequest::VolumeRevert { volume: name, snapshot: base.name.clone(), force: true })
            .await?;
        barrier::wait_until_passed(self.control, &self.disk(), volume.id, "reverted").await
    }

    async fn check_is_at(&self, base: &SnapshotInfo) -> Result<(), CliError> {
        if self.is_at(base).await? {
            return Ok(());
        }
        let base = snapshot::disk_name(base);
        let way = format!("`ashlar snapshot revert {base}` discards those changes for good");
        Err(refuse(self.name, &format!("it has changed since {base}, at which the diff starts; {way}")))
    }

    /// Later snapshots do not matter, unless something was written to them.
    async fn is_at(&self, base: &SnapshotInfo) -> Result<bool, CliError> {
        let observer = Observer::open(&self.cluster, &self.disk()).await.map_err(unopened)?;
        let (state, layer, mut offset) = (observer.state(), base.layers[0], 0);
        if state.size != base.size || !state.layers.contains(&layer) {
            return Ok(false);
        }
        while offset < state.size {
            let extents = observer.changes(offset, (state.size - offset).min(QUERY_BYTES), layer).await;
            for extent in extents.map_err(|source| self.failed(&TransferError::Volume { offset, source }.into()))? {
                if extent.layer.is_some_and(|place| place.id > layer) {
                    return Ok(false);
                }
                offset += extent.len;
            }
        }
        Ok(true)
    }

    /// Leaves an existing volume as it was if this fails.
    async fn attach(&self) -> Result<(), CliError> {
        let (name, gateway, mode) = (self.disk(), self.gateway.clone(), AttachMode::Exclusive);
        let attached = async {
            let request = ControlRequest::Attach { name, gateway, mode, read_only: false, policy: Box::default() };
            self.control.ask(request).await?;
            let Some(base) = &self.base else { return Ok(()) };
            // A host may have written since the first check. That one is needed too, because the next attempt reverts a
            // volume that this one has attached.
            barrier::wait_until_passed(self.control, &self.disk(), base.volume, "attached").await?;
            self.check_is_at(base).await
        };
        let result = attached.await;
        if result.is_err() {
            // The first error is the more useful one.
            let _ = self.detach().await;
        }
        result
    }

    async fn detach(&self) -> Result<(), CliError> {
        self.control
            .ask(ControlRequest::Detach { name: self.disk(), gateway: Some(self.gateway.clone()) })
            .await
            .map(drop)
    }

    /// Returns the bytes that were written.
    async fn write(&self, source: Source, size: u64, mut interrupt: Signal) -> Result<u64, CliError> {
        Disk::begin_overwrite(self.control.client(), &self.volume, &self.gateway).await?;
        if self.base.as_ref().is_some_and(|base| base.size < size) {
            self.control.ask(ControlRequest::VolumeExtend { name: self.volume.clone(), size }).await?;
        }
        let disk =
            Disk::open_attached(&self.cluster, &self.disk(), &self.gateway, self.boot).await.map_err(unopened)?;
        let before = if self.base.is_some() { Before::Anything } else { Before::Zeroes };
        let progress = Progress::new(format!("importing {}", self.name), 0);
        let copied = tokio::select! {
            // Ctrl-C also ends the program that feeds a pipe, and the diff then seems to be truncated.
            biased;
            _ = interrupt.recv() => Err(CopyError::Interrupted),
            copied = fill(&disk, source, before, AtMargin::Pause, |bytes| progress.add(bytes)) => copied.map_err(CopyError::from),
            never = disk.watch_pauses(|is_paused| if is_paused { progress.note(WAITING_FOR_ROOM) }) => match never {},
        };
        copied.map_err(|error| self.failed(&error))
    }

    async fn take_snapshot(&self, name: &Name) -> Result<(), CliError> {
        // After a takeover, the volume no longer holds what this attempt wrote.
        if holder(&self.control.volume(self.volume.clone()).await?) != Some(&self.gateway) {
            return Err(refuse(self.name, "it was taken over during the import"));
        }
        let (volume, name) = (self.volume.clone(), name.clone());
        let request = ControlRequest::SnapshotCreate { volume, name, taken_at: unix_now(), thin: false };
        self.control.ask(request).await.map(drop)
    }

    async fn finish(&self) -> Result<(), CliError> {
        let id = self.control.volume(self.volume.clone()).await?.id;
        self.detach().await?;
        if self.base.is_none() {
            self.control.ask(ControlRequest::VolumeRename { name: self.volume.clone(), to: self.name.clone() }).await?;
        }
        // The snapshot is then available too.
        barrier::wait_until_passed(self.control, &self.name.clone().into(), id, "imported").await
    }

    /// Undoes the attempt, and adds to the error what is left.
    async fn undo(&self, error: CliError) -> CliError {
        let undone = async {
            let volume = self.control.volume(self.volume.clone()).await?;
            let is_held = holder(&volume) == Some(&self.gateway);
            if is_held { self.discard(&volume).await.map(|()| true) } else { Ok(false) }
        };
        let what_now = match (undone.await, &self.base) {
            (Ok(true), Some(base)) => format!("; the volume is back at its snapshot {}", base.name),
            (Ok(true), None) => "; the incomplete volume was deleted".to_owned(),
            (Ok(false), _) => format!("; volume {} was taken over, and may hold a part of the diff", self.volume),
            (Err(_), _) => "; repeat the command, which first removes what this attempt has written".to_owned(),
        };
        let reason = match error {
            CliError::Import { reason, .. } => reason,
            error => reasons(&error),
        };
        CliError::Import { name: self.name.clone(), reason, what_now }
    }

    fn failed(&self, error: &CopyError) -> CliError {
        CliError::Import { name: self.name.clone(), reason: reasons(error), what_now: String::new() }
    }
}

/// The gateway that has the volume itself, and not one of its snapshots.
fn holder(volume: &VolumeInfo) -> Option<&String> {
    volume.attachments.iter().find(|it| it.name.snapshot.is_none()).map(|it| &it.gateway)
}

fn unopened(error: OpenError) -> CliError {
    CliError::Open { source: Box::new(error) }
}

#[derive(Serialize)]
struct DiffJson {
    #[serde(flatten)]
    import: ImportJson,
    from_snapshot: Option<Name>,
    to_snapshot: Option<Name>,
}
