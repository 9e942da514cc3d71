//! Who may ask what: one rule for each request, held against the leader's state before the node sees the request. No I/O.
//! A request without a rule here needs the roles that `ControlRequest::properties` names. In words: docs/guide/permissions.md.
//! P1: a session, job or base that is not the gateway's own is answered as one that doesn't exist. A gateway that has just lost it asks
//! in good faith, and knows what that answer means.

mod agents;
mod hypervisor;
mod own_host;
mod records;
#[cfg(test)]
mod tests;

pub(crate) use hypervisor::{Confinement, has_unsettled_name};
pub(crate) use records::redact;

use crate::sealing::Sealer;
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::Role::{Admin, Api, Gateway, Mds, Osd};
use ashlar_trust::hosts::{HOSTS, Host, MOVED_OSDS};
use ashlar_trust::{Identity, Role};
use ashlar_types::control::{Access, ControlError, ControlRequest, Pass};
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::layout::OsdChange;
use ashlar_types::monitoring::{DaemonId, DaemonKind};
use ashlar_types::scrub::ScrubTarget;
use ashlar_types::{BootId, OsdId, PgId};

/// The state machine refuses far shorter ones, but only once they are in the log of every node.
const TEXT_BYTES_MAX: usize = 4096;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// What the caller is not allowed to do.
    Forbidden(String),
    /// What the state machine would say to somebody who is merely late.
    Outdated(ControlError),
}

type Verdict = Result<(), Refusal>;

struct Asker<'a> {
    role: Role,
    name: &'a str,
    state: &'a ClusterState,
    sealer: &'a Sealer,
}

/// May narrow the request to the part that is allowed.
pub(crate) fn authorise(
    who: &Identity,
    request: &mut ControlRequest,
    state: &ClusterState,
    sealer: &Sealer,
) -> Verdict {
    let longest = longest_text(request);
    allow(longest <= TEXT_BYTES_MAX, || format!("send a string of {longest} bytes"))?;
    let asker = Asker { role: who.role, name: who.name.as_str(), state, sealer };
    if asker.is_host_report(request) {
        return Ok(());
    }
    match Confinement::of(who, state) {
        Some(confinement) => confinement.authorise(&asker, request)?,
        None => asker.may(request)?,
    }
    hypervisor::check_boundaries(request, state)
}

impl Asker<'_> {
    fn may(&self, request: &mut ControlRequest) -> Verdict {
        use ControlRequest as R;
        let Asker { role, name: own, state, .. } = *self;
        if let R::Encryption(request) = request
            && let EncryptionRequest::VolumeKey { volume } = **request
        {
            return self.has("volume", volume, || state.needs_key(own, volume));
        }
        match request {
            R::ViewSince { .. } | R::MdsList | R::ServiceStatus | R::PoolList => Ok(()),

            R::MdsAdd { .. } => self.is(&[Admin, Mds], "add a metadata node"),
            R::DaemonReport(report) => self.is_daemon(&report.id),
            R::OsdReport(report) => self.is_daemon(&report.osd.into()),
            R::PathReport(report) => self.is_daemon(&report.from),
            R::StarvationReport { from, .. } => self.is_daemon(from),
            R::ActivityReport(report) => self.is_gateway(&report.gateway),
            R::SpaceUse { volume: None } if role == Mds => Ok(()),
            // The dashboard drains disks.
            R::OsdSet { change: OsdChange::Out(_), .. } if role == Api => Ok(()),
            R::JobSet { job, .. } | R::JobCancel { job } if state.is_move_job(*job) && !state.is_drain_job(*job) => {
                self.is(&[Admin], "administer the cluster")
            }

            R::VolumeExtend { name, .. } if role == Gateway && state.may_extend(own, name) => Ok(()),
            R::VolumeExtend { .. } => self.is(&[Admin, Api], "manage volumes"),
            R::VolumeShow { .. }
            | R::SnapshotList { volume: Some(_) }
            | R::LockList { volume: Some(_), .. }
            | R::SnapshotShow { .. }
            | R::SpaceUse { .. } => self.is(&[Admin, Api, Gateway], "view volumes"),

            R::RegisterGateway { gateway, .. }
            | R::GatewayHeartbeat { gateway, .. }
            | R::ClientsReport { gateway, .. }
            | R::OpenAttachment { gateway, .. }
            | R::AttachmentList { gateway: Some(gateway) } => self.is_gateway(gateway),
            R::OsdsUnreachable { .. } => self.is_gateway(own),
            R::JobTake { gateway, shrinks_only, .. } => {
                *shrinks_only |= role == Gateway && !self.takes_jobs();
                self.is_gateway(gateway)
            }
            R::SessionGrant { name, session } => {
                self.has("session", *session, || state.has_session(own, &name.volume, *session))
            }
            // For NBD's dirty bitmaps. The grant gives no data.
            R::ChangesGrant { volume, .. } if role == Gateway && state.has_attached(own, *volume) => Ok(()),
            R::BaseGrant { volume, layer } => self.has("base", *layer, || state.stands_on(own, *volume, *layer)),
            R::JobGrant { job, session } | R::JobProgress { job, session, .. } | R::JobDone { job, session } => {
                self.has("worker", *session, || state.is_worker(own, *job, *session))
            }
            R::ShrinkEnd { job, .. } => self.has("job", *job, || state.has_volume_of(own, *job)),

            R::OsdCreate { .. } | R::OsdSet { .. } | R::OsdSetClass { .. } | R::OsdRemove { .. } if role == Admin => {
                Ok(())
            }
            R::OsdCreate { host } => self.is_osd_host(host),
            R::OsdSet { osd, .. } | R::OsdSetClass { osd, .. } | R::OsdRemove { osd } => self.is_creating(*osd),
            R::OsdRegister { osd, host, .. } => self.is_osd_host(host).and_then(|()| self.runs(*osd)),
            // Metadata that does not know the OSD may be outdated, which only the evidence can show.
            R::OsdStart { process, .. } if state.osd_info(process.osd).is_none() => self.is_osd_host(&process.host),
            R::OsdStart { process, .. } => self.is_osd_host(&process.host).and_then(|()| self.runs(process.osd)),
            R::CapabilityKeys => self.is(&[Osd], "read the capability keys"),
            R::EpochConfirm { .. } | R::LayerVolumes { .. } | R::ScrubCursor { .. } => self.is(&[Osd], "act as an OSD"),
            R::CopyOffer(offer) => self.runs(offer.osd),
            R::IdleReport(report) => self.runs(report.osd),
            R::OsdHeartbeat(heartbeat) => self.runs(heartbeat.osd),
            R::OsdStopping { osd, .. }
            | R::OsdStarting { osd, .. }
            | R::ScrubProgress { from: osd, .. }
            | R::WipeDone { osd, .. }
            | R::PeersFailing { from: osd, .. }
            | R::PgChange { from: osd, .. }
            | R::ScrubDone { from: osd, .. } => self.runs(*osd),
            R::ScrubStart { .. } if role == Admin => Ok(()),
            R::BarrierPassed { pgs, .. }
            | R::MergeDone { pgs, .. }
            | R::ScrubStart { target: ScrubTarget::Pgs(pgs), .. } => {
                // One of them may have moved away since; its new primary reports by itself.
                pgs.retain(|pg| state.has_member_on(*pg, own));
                self.is(&[Osd], "act as an OSD")
            }
            R::Passed(report) => {
                self.is(&[Osd], "act as an OSD")?;
                for Pass { pool, indexes, .. } in report.barriers.iter_mut().chain(&mut report.merges) {
                    indexes.retain(|index| state.has_member_on(PgId { pool: *pool, index: *index }, own));
                }
                Ok(())
            }
            R::ScrubStart { .. } => self.is(&[Admin], "administer the cluster"),

            R::RecordsSince { .. } => self.is(&[Admin, Api], "read all records"),
            R::RecordsOf { prefix, .. } if self.is_agent_read(prefix) => Ok(()),
            R::RecordsChange(change) if self.is_agent_change(change) => Ok(()),
            R::RecordsOf { prefix, .. } => self.may_read(prefix),
            R::RecordsChange(change) => self.may_change(change),

            other => match other.properties().access {
                Access::Admin => self.is(&[Admin], "administer the cluster"),
                Access::Volumes => self.is(&[Admin, Api], "manage volumes"),
                Access::Operate => self.is(&[Admin, Api], "operate the cluster"),
                Access::Monitor => self.is(&[Admin, Api, Mds], "monitor the cluster"),
                Access::ByRule => allow(false, || "send a request that has no access rule".into()),
            },
        }
    }

    fn is(&self, roles: &[Role], what: &str) -> Verdict {
        allow(roles.contains(&self.role), || {
            let roles: Vec<&str> = roles.iter().map(|role| role.word()).collect();
            format!("{what}: this requires the role {}", roles.join(" or "))
        })
    }

    fn is_daemon(&self, id: &DaemonId) -> Verdict {
        match id.kind {
            DaemonKind::Mds => self.is(&[Mds], "act as a metadata node"),
            DaemonKind::Osd => self.runs(id.osd().unwrap_or_default()),
            DaemonKind::Gateway => self.is_gateway(&id.name),
            DaemonKind::Api => self.is(&[Api, Admin], "act as an API instance"),
        }
    }

    /// Imports, exports and backups attach volumes to gateways within their own processes, under names of their own.
    fn is_gateway(&self, gateway: &str) -> Verdict {
        self.is(&[Gateway, Admin, Api], "act as a gateway")?;
        allow(self.role != Gateway || gateway == self.name, || format!("act as the gateway {gateway:.255}"))
    }

    /// P1.
    fn has(&self, what: &str, which: impl ToString, is_own: impl FnOnce() -> bool) -> Verdict {
        self.is_gateway(self.name)?;
        match self.role != Gateway || is_own() {
            true => Ok(()),
            false => Err(Refusal::Outdated(ControlError::NotFound { what: what.into(), name: which.to_string() })),
        }
    }

    /// A name without a record was never given a token: it is of the host that made the CA.
    fn takes_jobs(&self) -> bool {
        let record = self.state.record(&format!("{HOSTS}{}", self.name));
        record.is_none_or(|record| serde_json::from_slice(&record.value).is_ok_and(|host: Host| host.takes_jobs))
    }

    fn is_osd_host(&self, host: &str) -> Verdict {
        self.is(&[Osd], "act as an OSD")?;
        allow(host == self.name, || format!("act for the host {host:.255}"))
    }

    fn runs(&self, osd: OsdId) -> Verdict {
        self.is(&[Osd], "act as an OSD")?;
        let unknown = || Refusal::Outdated(ControlError::NotFound { what: "OSD".into(), name: osd.to_string() });
        let last = &self.state.osd_info(osd).ok_or_else(unknown)?.host;
        let moved: Option<String> = self.document(&format!("{MOVED_OSDS}{osd}"));
        let (host, own) = (moved.as_ref().unwrap_or(last), self.name);
        // One that a restore has found on a disk belongs to the host that starts it.
        allow(host == own || host.is_empty(), || {
            format!(
                "act as {osd}, which belongs to {host}; if its disk has moved, run `ashlar host assign {own} {osd}`"
            )
        })
    }

    /// `osd create` says where the new OSD stands, or takes it back.
    fn is_creating(&self, osd: OsdId) -> Verdict {
        let is_new = self.state.osd_info(osd).is_some_and(|info| info.boot == BootId(0));
        if is_new && self.role == Osd { self.runs(osd) } else { self.is(&[Admin], "administer the cluster") }
    }
}

/// Of what gateways and OSDs may put into the log, in bytes.
fn longest_text(request: &ControlRequest) -> usize {
    match request {
        ControlRequest::RegisterGateway { nbd_address, nbd_socket, .. } => nbd_address.len().max(nbd_socket.len()),
        ControlRequest::OsdStart { process, .. } => process.address.len(),
        ControlRequest::OsdRegister { address: text, .. }
        | ControlRequest::JobProgress { trouble: Some(text), .. }
        | ControlRequest::ShrinkEnd { refusal: Some(text), .. } => text.len(),
        _ => 0,
    }
}

fn allow(is_allowed: bool, what: impl FnOnce() -> String) -> Verdict {
    if is_allowed { Ok(()) } else { Err(Refusal::Forbidden(what())) }
}
