//! `ashlar volume export`: makes a file of a volume or a snapshot.

use crate::args::{ExportArgs, ExportFormat};
use crate::commands::protect::mirrored;
use crate::control::Control;
use crate::error::{CliError, reasons};
use crate::output::{Output, note};
use crate::transfer::{
    CopyError, Disk, Progress, Sink, SinkError, attach, detach, export_format, interrupts, is_stdout,
};
use ashlar_deploy::disk::guard;
use ashlar_images::{ImageFormat, Piece, TransferError, WINDOW, drain};
use ashlar_types::control::AttachMode;
use ashlar_types::format_bytes;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;
use tokio::signal::unix::Signal;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

/// How long an interrupted command waits for what it writes to.
const WRITER_PATIENCE: Duration = Duration::from_secs(2);
const PROBE_BYTES: u64 = 1 << 30;

pub async fn run(control: &Control, args: ExportArgs) -> Result<Output, CliError> {
    let ExportArgs { disk: name, file, format, force } = args;
    let name = mirrored::readable(control, name).await?;
    let failed = |error: CopyError| CliError::Export { name: name.to_string(), reason: reasons(&error) };
    let format = export_format(&file, format).map_err(|error| failed(error.into()))?;
    if !is_stdout(&file) {
        ashlar_osd::check_not_zoned(&file)?;
        if !guard::osds_on(&file)?.is_empty() {
            guard::check_unneeded(&control.view().await?, &file, None)?;
        }
    }
    let mut interrupt = interrupts()?;
    let mode = if name.snapshot.is_some() { AttachMode::Shared } else { AttachMode::Exclusive };
    let gateway = format!("{}-{}", Disk::gateway_name("export", &name), std::process::id());
    let disk = attach(control, &name, gateway.clone(), mode, true).await?;
    let mut progress = Progress::new(format!("exporting {name}"), disk.size());
    let size = disk.size();
    let sink = tokio::select! {
        sink = prepare(&disk, file.clone(), format, force) => sink,
        _ = interrupt.recv() => Err(CopyError::Interrupted),
    };
    let copied = match sink {
        Ok(sink) => copy(&disk, sink, &mut interrupt, &mut progress).await,
        Err(error) => Err(error),
    };
    progress.end();
    let detached = detach(disk, &name, &gateway).await;
    let data = copied.map_err(failed)?;
    detached?;
    let format = ImageFormat::from(format);
    let seconds = progress.elapsed().as_secs_f64();
    let text = format!(
        "{name} exported as a {format} image: {}, {} of data, in {seconds:.1} s",
        format_bytes(size),
        format_bytes(data)
    );
    if is_stdout(&file) {
        // Standard output has the disk.
        note(&text);
        return Ok(Output::silent());
    }
    let value =
        ExportJson { name: name.to_string(), file, size, format: format.to_string(), data_bytes: data, seconds };
    Ok(Output::new(text, value))
}

/// A device is overwritten in place, so every part of the disk has to answer before the first byte is written.
async fn prepare(disk: &Disk, to: PathBuf, format: ExportFormat, force: bool) -> Result<Sink, CopyError> {
    let size = disk.size();
    let sink = spawn_blocking(move || Sink::create(&to, format, size, force)).await??;
    let mut at = 0;
    while sink.overwrites() && at < size {
        let extents = disk.extents(at, (size - at).min(PROBE_BYTES)).await;
        let extents = extents.map_err(|source| TransferError::Volume { offset: at, source })?;
        at += extents.iter().map(|extent| extent.len).sum::<u64>();
    }
    Ok(sink)
}

/// Gives the bytes that are not surely zero.
async fn copy(disk: &Disk, mut sink: Sink, interrupt: &mut Signal, progress: &mut Progress) -> Result<u64, CopyError> {
    let (sender, mut pieces) = mpsc::channel::<Piece>(WINDOW);
    let mut writer = spawn_blocking(move || {
        while let Some(piece) = pieces.blocking_recv() {
            sink.put(piece)?;
        }
        Ok::<Sink, SinkError>(sink)
    });
    let read = tokio::select! {
        read = drain(disk, sender, |bytes| progress.add(bytes)) => read.map_err(CopyError::from),
        _ = interrupt.recv() => Err(CopyError::Interrupted),
    };
    let ended = match read {
        Err(CopyError::Interrupted) => None,
        _ => tokio::select! {
            ended = &mut writer => Some(ended),
            _ = interrupt.recv() => None,
        },
    };
    let Some(ended) = ended else {
        // Where it writes to may take nothing for ever. What it has made is gone when it ends in time.
        return match tokio::time::timeout(WRITER_PATIENCE, writer).await {
            Ok(Ok(Err(error))) => Err(error.into()),
            _ => Err(CopyError::Interrupted),
        };
    };
    // What it met comes first, since the reader then met only that.
    let sink = ended??;
    let data = read?;
    spawn_blocking(move || sink.finish()).await??;
    Ok(data)
}

#[derive(Serialize)]
struct ExportJson {
    name: String,
    file: PathBuf,
    size: u64,
    format: String,
    data_bytes: u64,
    seconds: f64,
}
