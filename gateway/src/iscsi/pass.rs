//! Keeps a QEMU of this host to the tenure in which it has logged in. A new CHAP secret does that for every initiator,
//! but a target may be attached again with the same one, or with none.

use crate::guests::Visit;
use crate::targets::{TargetError, Targets};
use ashlar_driver_iscsi::{Pass, Refusal, TargetsFuture};
use ashlar_driver_nbd::Source;
use ashlar_types::DiskName;
use ashlar_types::iscsi::IscsiTarget;
use ashlar_types::tenure::Tenure;
use std::net::SocketAddr;
use std::sync::Arc;

struct QemuPass {
    targets: Arc<Targets>,
    target: String,
    tenure: Tenure,
    visit: Visit,
}

/// Other initiators get no pass, because one iscsid logs in for all of its host's users.
pub(super) async fn issue(
    targets: &Arc<Targets>,
    target: &str,
    initiator: &str,
    peer: SocketAddr,
    local: SocketAddr,
) -> Result<Option<Box<dyn Pass>>, Refusal> {
    let source = Source::of_connection(peer, local);
    if !matches!(source, Source::Local { .. }) {
        return Ok(None);
    }
    let record = targets.find(target).await?.value;
    let (disk, tenure) = present_tenure(targets, &record).await?;
    // A guest that logs in with a new secret was given the volume again.
    let secret =
        record.entry(initiator).and_then(|entry| entry.login.as_ref()).map_or("", |login| login.secret.as_str());
    let asked = format!("{target} {}", &crate::vhost_socket::hash(secret)[..8]);
    let visit = targets.portal.guests.visit(&asked, &disk, tenure, source);
    let processes = visit.processes().await.map_err(TargetError::unavailable)?;
    if !processes.iter().any(|process| process.reconnects()) {
        return Ok(None);
    }
    if let Err(refusal) = visit.check(None).await {
        tracing::info!(volume = %disk, %peer, %refusal, "refused an iSCSI initiator");
        return Err(Refusal::NotAuthorized);
    }
    visit.record().await.map_err(TargetError::unavailable)?;
    // libiscsi opens its next connection before it closes the old one.
    visit.count_as_lost();
    Ok(Some(Box::new(QemuPass { targets: targets.clone(), target: target.to_owned(), tenure, visit })))
}

async fn present_tenure(targets: &Targets, target: &IscsiTarget) -> Result<(DiskName, Tenure), TargetError> {
    let volume = ashlar_ops::volume(&targets.portal.control, &target.volume_name).await;
    let volume = volume.map_err(TargetError::unavailable)?;
    // The attachment may have moved to another of the target's gateways between the two requests.
    let at =
        |gateway: &String| volume.attachments.iter().find(|it| it.name.snapshot.is_none() && it.gateway == *gateway);
    let attachment = target.gateways.iter().find_map(at).ok_or(TargetError::NotFound)?;
    let tenure = Tenure::new(targets.portal.cluster(), attachment.stable_id(), attachment.id, attachment.terms.tenure);
    Ok((attachment.name.clone(), tenure))
}

impl Pass for QemuPass {
    fn check(&self) -> TargetsFuture<'_, Result<(), Refusal>> {
        Box::pin(async {
            let record = self.targets.find(&self.target).await?.value;
            let (_, present) = present_tenure(&self.targets, &record).await?;
            if present == self.tenure { Ok(()) } else { Err(Refusal::NotAuthorized) }
        })
    }

    fn on_logout(&self) {
        self.visit.leave();
    }
}

impl std::fmt::Debug for QemuPass {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QemuPass").field("tenure", &self.tenure).finish_non_exhaustive()
    }
}
