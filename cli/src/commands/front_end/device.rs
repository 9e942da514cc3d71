//! `ashlar device`, and the steps of `volume attach --device` and `volume detach` that concern this host's devices.

use crate::commands::volume::attachment_json;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, note};
use ashlar_deploy::DeployError;
use ashlar_deploy::devices::{self, Mapping, Record};
use ashlar_deploy::progress::explain_wait;
use ashlar_gateway::device_protocol::Target;
use ashlar_ops::attachment::AttachOptions;
use ashlar_types::control::{AttachMode, AttachmentInfo, VolumeInfo};
use ashlar_types::{DiskName, format_bytes};
use serde::Serialize;
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Serialize)]
struct DeviceJson {
    device: PathBuf,
    link: Option<PathBuf>,
    name: String,
    gateway: String,
    size: Option<u64>,
    problem: Option<String>,
}

pub fn list() -> Result<Output, CliError> {
    let records = devices::records()?;
    let mut problems = Vec::new();
    if !records.is_empty() && !devices::is_manager_running()? {
        problems.push(
            "the device manager is not running, so devices will hang when their gateway restarts; run `systemctl \
             start ashlar-devices`, or `ashlar device manager` without systemd"
                .to_owned(),
        );
    }
    let (mut table, mut values) = (Table::new(&["DEVICE", "VOLUME", "GATEWAY", "SIZE"]), Vec::new());
    for record in records {
        let (device, link, size) = (record.path(), record.link(), record.size());
        let (name, gateway) = (record.mapping.target.disk.to_string(), record.mapping.gateway);
        let shown = device.display().to_string();
        problems.extend(record.problem.as_ref().map(|problem| format!("{shown}: {problem}")));
        table.row([shown, name.clone(), gateway.clone(), size.map_or_else(|| "-".to_owned(), format_bytes)]);
        values.push(DeviceJson { device, link, name, gateway, size, problem: record.problem });
    }
    Ok(Output::new(table.render(), values).failed((!problems.is_empty()).then(|| problems.join("\n"))))
}

pub fn check() -> Result<Output, CliError> {
    let can_resize = devices::check_support()?.can_resize;
    let text = match can_resize {
        true => "this host can create and resize devices",
        false => "this host can create devices; resizing them needs Linux 6.16",
    };
    Ok(Output::new(text, json!({ "can_resize": can_resize })))
}

pub async fn remove(name: &DiskName, force: bool) -> Result<Output, CliError> {
    let record = devices::records()?.into_iter().find(|record| record.mapping.target.disk == *name);
    let what = format!("{name} has no device on this host; see `ashlar device list`");
    let record = record.ok_or(DeployError::NotFound { what })?;
    let device = record.path();
    unmap(record, force).await?;
    let text = format!("{} removed; {name} is still attached", device.display());
    Ok(Output::new(text, json!({ "name": name.to_string(), "device": device, "removed": true })))
}

/// The exclusive attachment that the same command has made before. It outlives its device, which a reboot removes.
pub async fn own_attachment(volume: &VolumeInfo, name: &DiskName, options: &AttachOptions) -> Option<AttachmentInfo> {
    let is_same = |it: &&AttachmentInfo| {
        let has_terms = !it.shared && it.read_only == options.read_only && it.terms.policy == options.policy;
        it.name == *name && it.gateway == options.gateway && has_terms
    };
    let attachment = volume.attachments.iter().find(is_same).filter(|_| options.mode == AttachMode::Exclusive)?;
    // Otherwise it belongs to an NBD client. A gateway that does not answer has none.
    let clients = ashlar_gateway::disconnect::ask(attachment.nbd_socket.as_ref(), name, true).await;
    (clients.unwrap_or(0) == 0).then(|| attachment.clone())
}

/// Creates the device of an attachment whose barrier has been passed.
pub async fn map(control: &Control, attachment: &AttachmentInfo) -> Result<Output, CliError> {
    let name = &attachment.name;
    let target = Target {
        cluster: control.view().await?.cluster,
        disk: name.clone(),
        attachment: attachment.id,
        tenure: attachment.terms.tenure,
    };
    let mapping = Mapping { target, gateway: attachment.gateway.clone(), nbd_socket: (&attachment.nbd_socket).into() };
    let text = format!(
        "waiting for gateway {:?} to serve the device of {name}; the device may still appear if you interrupt this \
         command",
        attachment.gateway
    );
    let mapped = explain_wait(&text, blocking(|| devices::map(mapping))).await;
    let record = mapped.inspect_err(|_| note(&format!("{name} stays attached; see `ashlar volume detach`")))?;
    record.problem.iter().for_each(|problem| note(problem));
    let value = AttachedJson { attachment: attachment_json(attachment), device: record.path(), link: record.link() };
    Ok(Output::new(record.path().display().to_string(), value))
}

#[derive(Serialize)]
struct AttachedJson {
    #[serde(flatten)]
    attachment: Value,
    device: PathBuf,
    link: Option<PathBuf>,
}

/// Removes the device that a detachment would break, if this host has it.
pub async fn remove_before_detach(control: &Control, name: &DiskName, gateway: Option<&str>) -> Result<(), CliError> {
    for record in devices::records()? {
        let mapping = &record.mapping;
        if mapping.target.disk == *name
            && gateway.is_none_or(|gateway| gateway == mapping.gateway)
            && mapping.target.cluster == control.view().await?.cluster
        {
            unmap(record, false).await?;
        }
    }
    Ok(())
}

async fn unmap(record: Record, force: bool) -> Result<(), CliError> {
    let text = format!(
        "waiting for gateway {:?} to finish the requests of {}; the device may still be removed if you interrupt this \
         command",
        record.mapping.gateway,
        record.path().display()
    );
    let work = move || {
        let _claim = if force { None } else { devices::open_unused(&record)? };
        devices::unmap(record)
    };
    explain_wait(&text, blocking(work)).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DeployError> + Send + 'static,
) -> Result<T, CliError> {
    Ok(tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?)
}
