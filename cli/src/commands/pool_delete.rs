//! `ashlar pool delete`.

use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, to_value};
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for volumes that are being deleted, so that a script can delete them and then their pool.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Long, because the audit trail records each refusal.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct Deleted {
    name: Name,
    deleted: bool,
}

pub async fn run(control: &Control, name: Name) -> Result<Output, CliError> {
    let had_images = super::image_cache::clear_unused_pool(control, &name).await?;
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = control.ask(ControlRequest::PoolDelete { name: name.clone() }).await {
        let is_transient = match error {
            CliError::Control(ControlClientError::Refused(ControlError::Unavailable(_))) => true,
            // A cached image is kept until the deletion of its last clone has finished.
            CliError::Control(ControlClientError::Refused(ControlError::WrongState(_))) => had_images,
            _ => false,
        };
        if !is_transient || Instant::now() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(Output::new(format!("pool {name} deleted"), to_value(Deleted { name, deleted: true })))
}
