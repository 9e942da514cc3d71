//! Starts mirroring in an API instance, with the endpoint if `[mirror]` configures one.

use crate::config::{ApiConfig, MirrorConfig};
use crate::error::DaemonError;
use ashlar_mirror_link::pairing;
use ashlar_trust::hosts::host_name;
use ashlar_types::ClusterId;
use ashlar_wire_control::ControlClient;
use std::net::TcpListener;

pub async fn start(config: &ApiConfig, control: &ControlClient, cluster: ClusterId) -> Result<(), DaemonError> {
    let listener = config.mirror.as_ref().map(listen).transpose()?;
    if let Some(mirror) = &config.mirror {
        pairing::publish_endpoint(control, cluster, &mirror.address()).await?;
        tracing::info!(address = %mirror.listen, advertise = mirror.address(), "serving the mirror endpoint");
    }
    ashlar_mirror::start(control.clone(), format!("{}/{}", host_name(), config.listen), listener)
        .map_err(|source| DaemonError::Start { what: "cannot start mirroring", source: source.into() })
}

fn listen(config: &MirrorConfig) -> Result<TcpListener, DaemonError> {
    TcpListener::bind(config.listen).map_err(|error| DaemonError::MirrorListen { address: config.listen, error })
}
