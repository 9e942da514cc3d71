//! Starts mirroring in an API instance, with the endpoint if `[mirror]` configures one.

use crate::config::{ApiConfig, MirrorConfig};
use crate::control::Control;
use crate::error::CliError;
use crate::up::host_name;
use ashlar_mirror_link::pairing;
use ashlar_types::ClusterId;
use std::net::TcpListener;

pub async fn start(config: &ApiConfig, control: &Control, cluster: ClusterId) -> Result<(), CliError> {
    let listener = config.mirror.as_ref().map(listen).transpose()?;
    if let Some(mirror) = &config.mirror {
        pairing::publish_endpoint(control.client(), cluster, &mirror.address()).await?;
        tracing::info!(address = %mirror.listen, advertise = mirror.address(), "serving the mirror endpoint");
    }
    ashlar_mirror::start(control.client().clone(), format!("{}/{}", host_name(), config.listen), listener)
        .map_err(|source| CliError::System { what: "cannot start mirroring", source })
}

fn listen(config: &MirrorConfig) -> Result<TcpListener, CliError> {
    // With an I/O error as the source, the exit status would make `up` try other ports for the volume API.
    TcpListener::bind(config.listen).map_err(|error| CliError::Precondition {
        what: format!(
            "cannot listen for mirror peers on {}: {error}; free the port, or change `mirror.listen` (`ashlar up --mirror-listen`)",
            config.listen
        ),
    })
}
