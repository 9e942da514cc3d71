//! Starts mirroring in an API instance, with the endpoint that `[mirror]` or `mirror_listen` configures.

use super::resources::Resources;
use crate::config::{ApiConfig, MirrorConfig};
use crate::error::DaemonError;
use ashlar_mirror_link::{pairing, published_endpoint};
use ashlar_trust::hosts::host_name;
use ashlar_types::ClusterId;
use ashlar_types::control::ControlRequest;
use ashlar_types::error_text::reasons;
use ashlar_types::monitoring::{DaemonId, DaemonState, MonitorStatus};
use ashlar_wire_control::{ControlClient, records};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;
use tokio::sync::oneshot;

const CLAIM: &str = "default-mirror-endpoint";
const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// The instance whose `mirror_listen` new peers are given. Any other published address is the operator's choice.
#[derive(Serialize, Deserialize)]
struct Claim {
    instance: DaemonId,
    address: String,
    /// The address that stays published if the instance dies right after its claim.
    replaces: Option<String>,
}

pub(super) async fn start(
    config: &ApiConfig,
    control: &ControlClient,
    cluster: ClusterId,
    resources: &Resources,
) -> Result<(), DaemonError> {
    let (serve, listener) = oneshot::channel();
    if let Some(mirror) = &config.mirror {
        let (control, address, advertise) = (control.clone(), mirror.listen, mirror.address());
        let ready = move |bound: TcpListener| async move {
            let _ = serve.send(bound);
            tracing::info!(%address, advertise, "serving the mirror endpoint");
            // A peering token needs the address, and is often requested right after the start.
            let _ = tokio::time::timeout(CHECK_PERIOD, tokio::spawn(publish(control, cluster, advertise))).await;
        };
        let effect = "mirror peers cannot connect to this instance, so the replicas that depend on it fall behind";
        resources.acquire(effect, move || listen(address), ready).await;
    } else if let Some(mirror) = config.mirror_listen.map(|listen| MirrorConfig { listen, advertise: None }) {
        match TcpListener::bind(mirror.listen) {
            Ok(bound) => {
                let _ = serve.send(bound);
                tracing::info!(address = %mirror.listen, "serving the mirror endpoint");
                let own = super::metrics::daemon_id(config.listen, control);
                tokio::spawn(keep_published(control.clone(), cluster, own, mirror.address()));
            }
            // Most clusters never mirror, so a port that is taken must not cost them the dashboard.
            Err(error) => {
                tracing::warn!(address = %mirror.listen, %error, "cannot listen for mirror peers; change mirror_listen");
            }
        }
    }
    ashlar_mirror::start(control.clone(), format!("{}/{}", host_name(), config.listen), listener)
        .map_err(|source| DaemonError::Start { what: "cannot start mirroring", source: source.into() })
}

fn listen(address: SocketAddr) -> Result<TcpListener, DaemonError> {
    TcpListener::bind(address).map_err(|error| DaemonError::MirrorListen { address, error })
}

async fn publish(control: ControlClient, cluster: ClusterId, address: String) {
    while let Err(error) = pairing::publish_endpoint(&control, cluster, &address).await {
        tracing::warn!(error = reasons(&error), "cannot publish the address for new mirror peers; retrying");
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

async fn keep_published(control: ControlClient, cluster: ClusterId, own: DaemonId, address: String) {
    loop {
        if let Err(error) = publish_if_vacant(&control, cluster, &own, &address).await {
            tracing::warn!(error = reasons(&*error), "cannot check the address for new mirror peers; retrying");
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

async fn publish_if_vacant(
    control: &ControlClient,
    cluster: ClusterId,
    own: &DaemonId,
    address: &str,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (revision, claim) = records::one::<Claim>(control, CLAIM).await?.map(|it| (it.revision, it.value)).unzip();
    let published = published_endpoint(control).await?;
    if let Some(present) = &published {
        let claim = claim.filter(|claim| claim.address == *present || claim.replaces == published);
        let Some(claim) = claim.filter(|_| present != address) else { return Ok(()) };
        let monitor: MonitorStatus = control.call(ControlRequest::MonitorStatus).await?;
        let is_up = monitor.daemons.iter().any(|it| it.id == claim.instance && it.state == DaemonState::Up);
        if is_up && claim.instance != *own {
            return Ok(());
        }
    }
    let claim = Claim { instance: own.clone(), address: address.to_owned(), replaces: published };
    let change = records::put(CLAIM, revision, &claim)?;
    records::change(control, change).await?;
    Ok(pairing::publish_endpoint(control, cluster, address).await?)
}
