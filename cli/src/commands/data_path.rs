//! `ashlar data-path`: what OSDs demand of whoever connects to them.

use crate::args::{DataPathCommand, TlsState};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::KeyNumber;
use ashlar_types::capability::DataPath;
use ashlar_types::control::ControlRequest;
use serde::Serialize;

pub async fn run(control: &Control, command: DataPathCommand) -> Result<Output, CliError> {
    match command {
        DataPathCommand::Status => {}
        DataPathCommand::Tls { state } => {
            drop(control.ask(ControlRequest::DataTlsSet { on: state == TlsState::On }).await?)
        }
        DataPathCommand::RotateKey => ashlar_deploy::data_keys::rotate(control.client(), 1).await?,
    }
    let DataPath { key, tls, .. } = control.view().await?.data_path;
    let capabilities = match key {
        Some(key) => format!("required, signed with {key}"),
        None => "not required until the cluster is at level 2".to_owned(),
    };
    let text = format!("capabilities  {capabilities}\ntls           {}", if tls { "on" } else { "off" });
    Ok(Output::new(text, DataPathJson { key, tls }))
}

#[derive(Serialize)]
struct DataPathJson {
    key: Option<KeyNumber>,
    tls: bool,
}
