//! `volume attach` and `volume detach` with several hosts in `--host-nqn`: the command runs once for each.

use super::{attach, detach};
use crate::args::{AttachArgs, several_hosts};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::place::Place;
use ashlar_types::DiskName;
use serde_json::Value;

pub async fn attach_each(control: &Control, place: &Place, mut args: AttachArgs) -> Result<Output, CliError> {
    let Some(hosts) = several_hosts(args.nvme.host_nqn.as_deref()) else {
        return Box::pin(attach::run(control, place, args)).await;
    };
    if !args.shared {
        let what = format!("--host-nqn names {} hosts; add --shared to let them share the volume", hosts.len());
        return Err(CliError::Usage { what });
    }
    if args.nvme.nvme_key_file.is_some() {
        let what = "hosts must not share the keys of --nvme-key-file; attach each host with its own file".to_owned();
        return Err(CliError::Usage { what });
    }
    let (mut lines, mut results) = (Vec::new(), Vec::new());
    for (done, host) in hosts.iter().enumerate() {
        args.nvme.host_nqn = Some(host.clone());
        let attached = Box::pin(attach::run(control, place, args.clone())).await;
        let output = attached.inspect_err(|_| note_done(&hosts[..done], "attached"))?;
        lines.push(format!("# on host {host}\n{}", output.human));
        results.push(output.json);
        // The first host has set the limits of the attachment, which the others join.
        args.limit.clear();
    }
    // Only the last result lists all hosts.
    let mut json = results.last().cloned().unwrap_or_default();
    json["connections"] = Value::Array(results);
    Ok(Output::new(lines.join("\n"), json))
}

pub async fn detach_each(control: &Control, name: DiskName, hosts: Vec<String>) -> Result<Output, CliError> {
    let mut output = Output::silent();
    for (done, host) in hosts.iter().enumerate() {
        let detached = Box::pin(detach::run(control, name.clone(), None, Some(host.clone()))).await;
        output = detached.inspect_err(|_| note_done(&hosts[..done], "detached"))?;
    }
    Ok(output)
}

fn note_done(hosts: &[String], state: &str) {
    if !hosts.is_empty() {
        note(&format!("{state} before this error: {}", hosts.join(", ")));
    }
}
