//! `ashlar data-path`: what OSDs demand of whoever connects to them.

use crate::args::{DataPathCommand, TlsState};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::capability::DataPath;
use ashlar_types::control::ControlRequest;
use serde_json::json;

pub async fn run(control: &Control, command: DataPathCommand) -> Result<Output, CliError> {
    let change = match command {
        DataPathCommand::Status => None,
        DataPathCommand::Tls { state } => Some(ControlRequest::DataTlsSet { on: state == TlsState::On }),
        DataPathCommand::RotateKey => Some(ControlRequest::KeysRotate),
    };
    if let Some(change) = change {
        control.ask(change).await?;
    }
    let DataPath { key, tls } = control.view().await?.data_path;
    let capabilities = match key {
        Some(key) => format!("required, signed with {key}"),
        None => "not required until the cluster is at level 2".to_owned(),
    };
    let text = format!("capabilities  {capabilities}\ntls           {}", if tls { "on" } else { "off" });
    Ok(Output::new(text, json!({ "key": key, "tls": tls })))
}
