//! `ashlar data-path`: what OSDs demand of whoever connects to them.

use crate::args::{DataPathCommand, TlsState};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::KeyNumber;
use ashlar_types::capability::TlsScope;
use ashlar_types::control::ControlRequest;
use serde::Serialize;

pub async fn run(control: &Control, command: DataPathCommand) -> Result<Output, CliError> {
    match command {
        DataPathCommand::Status => {}
        DataPathCommand::Tls { state: TlsState::BetweenHosts } => {
            drop(control.ask(ControlRequest::DataTlsReset).await?)
        }
        DataPathCommand::Tls { state } => {
            drop(control.ask(ControlRequest::DataTlsSet { on: state == TlsState::On }).await?)
        }
        DataPathCommand::RotateKey => ashlar_deploy::data_keys::rotate(control.client(), 1).await?,
    }
    let data_path = control.view().await?.data_path;
    let (key, scope) = (data_path.key, data_path.tls_scope());
    let capabilities = match key {
        Some(key) => format!("required, signed with {key}"),
        None => "not required yet".to_owned(),
    };
    let tls = match scope {
        TlsScope::Off => "off",
        TlsScope::BetweenHosts => "on between hosts",
        TlsScope::Everywhere => "on",
    };
    let json = DataPathJson { key, tls: scope != TlsScope::Off, tls_within_hosts: scope == TlsScope::Everywhere };
    Ok(Output::new(format!("capabilities  {capabilities}\ntls           {tls}"), json))
}

#[derive(Serialize)]
struct DataPathJson {
    key: Option<KeyNumber>,
    tls: bool,
    tls_within_hosts: bool,
}
