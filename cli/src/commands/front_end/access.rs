//! `ashlar volume access`, and what else changes or shows the policy of an attachment.

use crate::args::{AccessArgs, SwitchArg};
use crate::commands::volume::{attachment_json, describe_attachment};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::DiskName;
use ashlar_types::control::{AttachmentInfo, ControlRequest};
use ashlar_types::export::ExportPolicy;

pub async fn run(control: &Control, args: AccessArgs) -> Result<Output, CliError> {
    let attachment = find(control, &args.name, args.gateway.as_deref()).await?;
    let mut policy = attachment.terms.policy.clone();
    if args.allow_all || !args.allow.is_empty() {
        policy.allow = args.allow;
    }
    match args.resizable {
        Some(SwitchArg::On) if attachment.read_only => {
            return Err(CliError::Precondition {
                what: format!("cannot let clients resize {}: it is attached read-only", args.name),
            });
        }
        Some(switch) => policy.resizable = switch.is_on(),
        None => {}
    }
    set_policy(control, &attachment, policy).await
}

/// The attachment at this gateway, or the only one.
pub async fn find(control: &Control, name: &DiskName, gateway: Option<&str>) -> Result<AttachmentInfo, CliError> {
    let mut found = control.volume(name.volume.clone()).await?.attachments;
    found.retain(|attachment| attachment.name == *name && gateway.is_none_or(|at| attachment.gateway == at));
    let what = match (found.len(), gateway) {
        (1, _) => return Ok(found.remove(0)),
        (0, Some(gateway)) => format!("{name} is not attached to {gateway}"),
        (0, None) => format!("{name} is not attached"),
        _ => format!("{name} is attached to several gateways; name one with --gateway"),
    };
    Err(CliError::NotFound { what })
}

pub async fn set_policy(control: &Control, of: &AttachmentInfo, policy: ExportPolicy) -> Result<Output, CliError> {
    let (name, policy) = (of.name.clone(), Box::new(policy));
    let now: AttachmentInfo =
        control.call(ControlRequest::AttachmentSetPolicy { name, attachment: of.id, policy }).await?;
    Ok(Output::new(format!("{}: {}", now.name, describe_attachment(&now, &Default::default())), attachment_json(&now)))
}

/// As `--allow` takes them.
pub fn allowed(policy: &ExportPolicy) -> Vec<String> {
    policy.allow.iter().map(ToString::to_string).collect()
}
