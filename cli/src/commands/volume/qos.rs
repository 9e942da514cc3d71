//! `ashlar qos`: the limits and the share of a volume, and the limits of an attachment.

use crate::args::{QosCommand, QosTarget, apply_qos, attachment_limits};
use crate::commands::front_end::access;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::export::ExportPolicy;
use ashlar_types::qos::Setting;
use serde::Serialize;
use serde_json::Value;

pub async fn run(control: &Control, command: QosCommand) -> Result<Output, CliError> {
    match command {
        QosCommand::Set { of, settings } => change(control, of, Some(&settings)).await,
        QosCommand::Clear(of) => change(control, of, None).await,
        QosCommand::Show { name: Some(name) } => Ok(show(&[control.volume(name).await?])),
        QosCommand::Show { name: None } => Ok(show(&control.volumes().await?)),
    }
}

/// Without settings nothing is left.
async fn change(control: &Control, of: QosTarget, settings: Option<&[Setting]>) -> Result<Output, CliError> {
    if of.attachment {
        let attachment = access::find(control, &of.name, of.gateway.as_deref()).await?;
        let policy = attachment.terms.policy.clone();
        let limits = settings.map(|settings| attachment_limits(policy.limits, settings)).transpose()?;
        return access::set_policy(control, &attachment, ExportPolicy { limits: limits.unwrap_or_default(), ..policy })
            .await;
    }
    if of.name.snapshot.is_some() {
        return Err(CliError::Usage {
            what: format!("{} is a snapshot; use --attachment to limit one of its attachments", of.name),
        });
    }
    let volume = control.volume(of.name.volume).await?;
    let qos = settings.map(|settings| apply_qos(*volume.qos, settings)).transpose()?.unwrap_or_default();
    control.ask(ControlRequest::VolumeSetQos { names: vec![volume.name.clone()], qos: Box::new(qos) }).await?;
    let settings = qos.settings();
    let text = if settings.is_empty() { "no limits, default weight".to_owned() } else { describe(&settings) };
    let value = VolumeQosJson { volume: volume.name.clone(), qos: settings_json(&settings) };
    Ok(Output::new(format!("volume {}: {text}", volume.name), value))
}

fn show(volumes: &[VolumeInfo]) -> Output {
    let (mut table, mut rows) = (Table::new(&["NAME", "GATEWAY", "SETTINGS"]), Vec::new());
    for volume in volumes {
        let attachments = volume.attachments.iter();
        let attachments = attachments.map(|a| (a.name.to_string(), Some(&a.gateway), a.terms.policy.limits.settings()));
        let all = [(volume.name.to_string(), None, volume.qos.settings())].into_iter().chain(attachments);
        for (name, gateway, settings) in all.filter(|(.., settings)| !settings.is_empty()) {
            rows.push(SettingsJson {
                name: name.clone(),
                gateway: gateway.cloned(),
                settings: settings_json(&settings),
            });
            table.row([name, gateway.map_or("all", String::as_str).to_owned(), describe(&settings)]);
        }
    }
    Output::new(table.render(), rows)
}

/// As `qos set` takes them.
pub fn describe(settings: &[(String, u64)]) -> String {
    settings.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

pub fn settings_json(settings: &[(String, u64)]) -> Value {
    settings.iter().cloned().collect()
}

#[derive(Serialize)]
struct VolumeQosJson {
    volume: Name,
    qos: Value,
}

#[derive(Serialize)]
struct SettingsJson {
    name: String,
    gateway: Option<String>,
    settings: Value,
}
