//! Keeps a gateway registered with the metadata service.

use crate::config::GatewayConfig;
use crate::outage::outlast;
use ashlar_trust::hosts::host_name;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::{BootId, Level};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::time::Duration;

const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);

/// Registers this process with its NBD addresses. Returns the request, which [`heartbeats`] may have to repeat.
pub(super) async fn register(
    config: &GatewayConfig,
    control: &ControlClient,
    boot: BootId,
    nbd_address: String,
) -> Result<ControlRequest, ControlClientError> {
    let (gateway, nbd_socket) = (config.name.clone(), config.nbd_socket.display().to_string());
    let request = ControlRequest::RegisterGateway { gateway, boot, nbd_address, nbd_socket };
    // R17. A twin waits here rather than exit: it may be the original, and a service manager would give it up.
    let may_wait = |error: &ControlClientError| error.is_outage() || is_refusal_of_twin(error);
    outlast("registering", may_wait, || control.request(request.clone())).await?;
    let _ = heartbeat(config, control).await;
    Ok(request)
}

/// Whether another machine runs this gateway (R17). Repeating the request is right for any other cause of this error.
fn is_refusal_of_twin(error: &ControlClientError) -> bool {
    matches!(error, ControlClientError::Refused(ControlError::Unavailable(_)))
}

pub(super) async fn heartbeats(config: &GatewayConfig, control: &ControlClient, registration: &ControlRequest) {
    loop {
        tokio::time::sleep(HEARTBEAT_PERIOD).await;
        if let Err(error) = heartbeat(config, control).await
            && is_refusal_of_twin(&error)
        {
            tracing::error!(%error, "another machine has taken this gateway's place; no further volume can be opened");
            // The twin has registered its own addresses.
            let _ = outlast("registering again", |_| true, || control.request(registration.clone())).await;
            tracing::info!("the other machine is silent, and this gateway has its place back");
        }
    }
}

/// Without them the gateway serves all the same, and only isn't chosen for new attachments.
async fn heartbeat(config: &GatewayConfig, control: &ControlClient) -> Result<(), ControlClientError> {
    let host = config.host.clone().unwrap_or_else(host_name);
    let request = ControlRequest::GatewayHeartbeat { gateway: config.name.clone(), host, level: Level::NEWEST };
    let sent = control.request_within(request, HEARTBEAT_PERIOD).await;
    sent.map(drop).inspect_err(|error| tracing::debug!(%error, "cannot send a heartbeat"))
}
