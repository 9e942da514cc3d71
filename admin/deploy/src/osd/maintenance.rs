//! Keeps a stopped OSD from being marked out and rebuilt while a long command works on its devices.

use crate::cluster;
use crate::error::DeployError;
use crate::progress::note;
use ashlar_trust::unix_now;
use ashlar_types::control::ControlRequest;
use ashlar_wire_control::ControlClient;
use std::time::Duration;

/// The maintenance outlasts a killed command by at most this long.
const TERM: Duration = Duration::from_secs(600);
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// Runs `work` with the host in maintenance. A maintenance that the operator began is not shortened or ended.
pub(super) async fn in_maintenance<T>(control: &ControlClient, host: &str, work: impl Future<Output = T>) -> T {
    let mut is_own = extend(control, host).await.unwrap_or(false);
    tokio::pin!(work);
    let result = loop {
        if let Ok(result) = tokio::time::timeout(RENEW_EVERY, &mut work).await {
            break result;
        }
        // A cluster of one host refuses every maintenance, which matters only if the work takes long.
        match extend(control, host).await {
            Ok(is_new) => is_own |= is_new,
            Err(error) => note(&format!("Still working. The OSD may be marked out after osd_out_after: {error}")),
        }
    };
    if is_own && let Err(error) = control.request(ControlRequest::MaintenanceExit { host: host.to_owned() }).await {
        note(&format!("{host} stays in maintenance for up to {} minutes: {error}", TERM.as_secs() / 60));
    }
    result
}

/// Makes the host's maintenance last at least [`TERM`] from now. Returns whether it had none.
async fn extend(control: &ControlClient, host: &str) -> Result<bool, DeployError> {
    let view = cluster::view(control).await?;
    let expiry = view.layout.as_ref().and_then(|layout| layout.operations.maintenance.get(host).copied());
    let (at, seconds) = (unix_now(), TERM.as_secs());
    if expiry.is_none_or(|expiry| expiry < at + seconds) {
        control.request(ControlRequest::MaintenanceEnter { host: host.to_owned(), seconds, at }).await?;
    }
    Ok(expiry.is_none())
}
