//! `ashlar data-path`: what OSDs demand of whoever connects to them.

use crate::args::{DataPathCommand, TlsState};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::KeyNumber;
use ashlar_types::capability::DataPath;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::ControlClientError::{Broken, Refused};
use serde::Serialize;
use std::time::Duration;

/// An election, and the time for which the leader waits for OSDs.
const ROTATION_PATIENCE: Duration = Duration::from_secs(30);
/// Rotations whose answer may be lost with a leader before the command gives up.
const LOST_MAX: usize = 5;

pub async fn run(control: &Control, command: DataPathCommand) -> Result<Output, CliError> {
    match command {
        DataPathCommand::Status => {}
        DataPathCommand::Tls { state } => {
            drop(control.ask(ControlRequest::DataTlsSet { on: state == TlsState::On }).await?)
        }
        DataPathCommand::RotateKey => rotate(control, 1).await?,
    }
    let DataPath { key, tls, .. } = control.view().await?.data_path;
    let capabilities = match key {
        Some(key) => format!("required, signed with {key}"),
        None => "not required until the cluster is at level 2".to_owned(),
    };
    let text = format!("capabilities  {capabilities}\ntls           {}", if tls { "on" } else { "off" });
    Ok(Output::new(text, DataPathJson { key, tls }))
}

/// Rotates the keys at least so many times, and returns when every OSD that is up has the last of them.
pub async fn rotate(control: &Control, times: usize) -> Result<(), CliError> {
    let (mut done, mut lost, mut behind) = (0, 0, None);
    while done < times {
        match control.client().request_within(ControlRequest::KeysRotate, ROTATION_PATIENCE).await {
            Ok(_) => (done, behind) = (done + 1, None),
            // One OSD must not keep the old keys valid at all the others.
            Err(Refused(ControlError::Fencing { waiting_for })) => (done, behind) = (done + 1, Some(waiting_for)),
            // A rotation too many only makes sessions fetch their capabilities again.
            Err(Refused(ControlError::Undecided) | Broken { .. }) if lost < LOST_MAX => lost += 1,
            Err(error) => return Err(error.into()),
        }
    }
    match behind {
        Some(osds) => Err(CliError::KeysUnconfirmed { osds }),
        None => Ok(()),
    }
}

#[derive(Serialize)]
struct DataPathJson {
    key: Option<KeyNumber>,
    tls: bool,
}
