//! What the command line and the dashboard do to an upgrade. All of it needs an administrator's authority.

use crate::core::{self, Refusal};
use crate::{Upgrade, UpgradeError, evidence, store};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::daemon::LevelReport;
use ashlar_types::monitoring::MonitorStatus;
use ashlar_wire_control::records::RecordsError;
use ashlar_wire_control::{ControlClientError, MetadataService};

pub async fn start(
    service: &dyn MetadataService,
    version: &str,
    allow_downtime: bool,
) -> Result<Upgrade, UpgradeError> {
    core::check_level(service.call::<LevelReport>(ControlRequest::LevelStatus).await?.cluster)?;
    let (cluster, _) = evidence::gather(service).await?;
    if cluster.has_new_leader {
        return Err(Refusal::Unprepared("the metadata leader has just changed; try again".to_owned()).into());
    }
    update(service, |last| core::start(last, &cluster, version, allow_downtime)).await
}

pub async fn pause(service: &dyn MetadataService) -> Result<Upgrade, UpgradeError> {
    let now = now(service).await?;
    update(service, |last| core::pause(last, now)).await
}

pub async fn resume(service: &dyn MetadataService) -> Result<Upgrade, UpgradeError> {
    let now = now(service).await?;
    update(service, |last| core::resume(last, now)).await
}

/// Also ends the upgrade's maintenances, which would otherwise expire.
pub async fn cancel(service: &dyn MetadataService) -> Result<Upgrade, UpgradeError> {
    let (cluster, _) = evidence::gather(service).await?;
    let cancelled = update(service, |last| core::cancel(last, cluster.now)).await?;
    for host in &cancelled.maintenance {
        if cluster.is_in_short_maintenance(host) || !cluster.maintenance.contains_key(host) {
            service.request(ControlRequest::MaintenanceExit { host: host.clone() }).await?;
        }
    }
    update(service, |last| match last {
        Some(last) if *last != cancelled => Ok(last.clone()),
        _ => Ok(Upgrade { maintenance: Default::default(), ..cancelled.clone() }),
    })
    .await
}

async fn now(service: &dyn MetadataService) -> Result<u64, ControlClientError> {
    Ok(service.call::<MonitorStatus>(ControlRequest::MonitorStatus).await?.now)
}

async fn update(
    service: &dyn MetadataService,
    change: impl Fn(Option<&Upgrade>) -> Result<Upgrade, Refusal>,
) -> Result<Upgrade, UpgradeError> {
    for _ in 0..store::ATTEMPTS {
        let last = store::load(service).await?;
        let next = change(last.as_ref().map(|last| &last.value))?;
        if last.as_ref().is_some_and(|last| last.value == next) {
            return Ok(next);
        }
        match store::save(service, last.as_ref(), &next).await {
            Err(RecordsError::Control(ControlClientError::Refused(ControlError::Conflict(_)))) => {}
            saved => return Ok(saved.map(|_| next)?),
        }
    }
    Err(Refusal::WrongState("the upgrade keeps changing; try again".to_owned()).into())
}
