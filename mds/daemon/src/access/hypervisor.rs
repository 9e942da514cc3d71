//! The role `hypervisor`: a gateway certificate whose host record names a pool. Its holder manages the volumes of that
//! pool whose names start with the pool's, and which belong to no tenant. To it, no other volume exists.
//!
//! A gateway's grants and keys follow from its attachments, so no caller may attach another volume to a hypervisor.

use super::{Asker, Refusal, Verdict, allow};
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::hosts::{HOSTS, Host, Hypervisor};
use ashlar_trust::{Identity, Role};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest as R, ListKind};
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::iscsi::{GATEWAYS, TARGETS};
use ashlar_types::records::RecordsChange;
use ashlar_types::{Name, VolumeId, nvme};

/// What one hypervisor can reach.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Confinement(Hypervisor);

impl Confinement {
    pub(crate) fn of(who: &Identity, state: &ClusterState) -> Option<Confinement> {
        if who.role == Role::Gateway { Confinement::of_host(who.name.as_str(), state) } else { None }
    }

    fn of_host(name: &str, state: &ClusterState) -> Option<Confinement> {
        let host: Host = serde_json::from_slice(&state.record(&format!("{HOSTS}{name}"))?.value).ok()?;
        host.hypervisor.map(Confinement)
    }

    fn has(&self, volume: VolumeId, state: &ClusterState) -> bool {
        state.unowned_volume(volume).is_some_and(|(pool, name)| pool == self.0.pool && self.0.has_prefix(name))
    }

    fn has_named(&self, name: &Name, state: &ClusterState) -> bool {
        state.volume_id(name).is_some_and(|volume| self.has(volume, state))
    }

    fn is_peer(&self, gateway: &str, state: &ClusterState) -> bool {
        Confinement::of_host(gateway, state).as_ref() == Some(self)
    }

    pub(super) fn authorise(&self, asker: &Asker<'_>, request: &mut R) -> Verdict {
        let state = asker.state;
        let sees = |name: &Name| match self.has_named(name, state) {
            true => Ok(()),
            false => Err(Refusal::Outdated(no_volume(name))),
        };
        if let Some(name) = changed_volume(request) {
            sees(name)?;
            // Its name may be free, and taken in another pool, before this request is applied.
            if state.is_being_deleted(name) {
                return Err(Refusal::Outdated(no_volume(name)));
            }
        }
        match request {
            R::VolumeList | R::SpaceUseOfAll | R::JobList | R::GatewayList => Ok(()),
            R::SnapshotList { volume: None } | R::SpaceUse { volume: None } => Ok(()),
            R::ListPage(query) if matches!(query.kind, ListKind::Volumes | ListKind::Snapshots) => Ok(()),
            R::VolumeShow { name }
            | R::SnapshotList { volume: Some(name) }
            | R::SnapshotShow { volume: name, .. }
            | R::SpaceUse { volume: Some(name) } => sees(name),
            R::ClientsOf { gateway } => {
                if !self.is_peer(gateway, state) {
                    // No gateway has the empty name, so the reply is that of one without a report.
                    gateway.clear();
                }
                Ok(())
            }

            R::VolumeCreate { name, pool, .. } => {
                self.check_pool(pool.get_or_insert_with(|| self.0.pool_name.clone()), state)?;
                self.check_new_name(name, state)
            }
            R::VolumeClone { names, pool, .. } => {
                pool.iter().try_for_each(|pool| self.check_pool(pool, state))?;
                names.iter().try_for_each(|name| self.check_new_name(name, state))
            }
            R::VolumeRename { to, .. } => self.check_new_name(to, state),
            // The pool's retention time applies, so the bin also protects against a compromised hypervisor.
            R::VolumeToBin { retention: None, .. } => Ok(()),
            R::VolumeExtend { .. } | R::VolumeRevert { .. } | R::SnapshotCreate { .. } | R::SnapshotDelete { .. } => {
                Ok(())
            }
            R::Attach { gateway, .. } => asker.is_gateway(gateway),
            // At any gateway, since the host to be fenced may have been removed.
            R::Detach { .. } => Ok(()),
            R::RecordsChange(change) if is_bare_detach(change) => Ok(()),

            R::OpenAttachment { name, gateway, .. } => sees(&name.volume).and_then(|()| asker.is_gateway(gateway)),
            R::JobTake { gateway, shrinks_only, .. } => {
                *shrinks_only = true;
                asker.is_gateway(gateway)
            }
            other if needs_no_confinement(other) => asker.may(other),
            _ => allow(false, || format!("send this request: it is a hypervisor of pool {}", self.0.pool_name)),
        }
    }

    fn check_pool(&self, pool: &Name, state: &ClusterState) -> Verdict {
        let own = &self.0.pool_name;
        allow(state.id_of_pool(pool.as_str()) == Some(self.0.pool), || match pool == own {
            true => format!("use pool {pool}: the pool for which this hypervisor joined has been deleted"),
            false => format!("use pool {pool}: it is a hypervisor of pool {own}"),
        })
    }

    /// All pools share one namespace, and pools' names can contain dots.
    fn check_new_name(&self, name: &Name, state: &ClusterState) -> Verdict {
        let (text, own) = (name.as_str(), &self.0.pool_name);
        let longest_match = text.rmatch_indices('.').find_map(|(end, _)| state.id_of_pool(&text[..end]));
        allow(longest_match == Some(self.0.pool), || {
            format!("name a volume {name}: the name must start with \"{own}.\", and not with another pool's name")
        })
    }

    /// Removes other volumes from a reply. A read is answered later than it is authorised, so this goes by ids.
    pub(crate) fn filter(&self, mut reply: ControlReply, state: &ClusterState) -> Result<ControlReply, ControlError> {
        if let ControlReply::Page { items, next } = reply {
            return Ok(ControlReply::Page { items: Box::new(self.filter(*items, state)?), next });
        }
        let has = |volume| self.has(volume, state);
        match &mut reply {
            ControlReply::Volume(volume) if !self.0.manages(volume) => return Err(no_volume(&volume.name)),
            ControlReply::Snapshot(snapshot) if !has(snapshot.volume) => return Err(no_volume(&snapshot.volume_name)),
            ControlReply::Volumes(volumes) => volumes.retain(|volume| self.0.manages(volume)),
            ControlReply::Snapshots(snapshots) => snapshots.retain(|snapshot| has(snapshot.volume)),
            ControlReply::Jobs(jobs) => jobs.retain(|job| has(job.volume)),
            ControlReply::Space(report) => report.volumes.retain(|(volume, _)| has(*volume)),
            ControlReply::Gateways(gateways) => gateways.retain(|gateway| self.is_peer(&gateway.name, state)),
            // It cannot register a portal, so it is a path of no target.
            ControlReply::Records(page) if page.records.iter().any(|record| is_of_targets(record.key.as_str())) => {
                page.records.clear();
                page.more = false;
            }
            _ => {}
        }
        Ok(reply)
    }
}

/// Whether the rule for gateways already limits the request to the gateway itself and its attachments.
fn needs_no_confinement(request: &R) -> bool {
    match request {
        R::Encryption(request) => matches!(**request, EncryptionRequest::VolumeKey { .. }),
        R::RecordsOf { prefix, .. } => is_of_targets(prefix) || prefix.starts_with(ashlar_trust::hosts::PREFIX),
        R::ViewSince { .. }
        | R::MdsList
        | R::ServiceStatus
        | R::PoolList
        | R::RegisterGateway { .. }
        | R::GatewayHeartbeat { .. }
        | R::DaemonReport(_)
        | R::PathReport(_)
        | R::StarvationReport { .. }
        | R::ActivityReport(_)
        | R::ClientsReport { .. }
        | R::OsdsUnreachable { .. }
        | R::AttachmentList { .. }
        | R::ListPage(_)
        | R::SessionGrant { .. }
        | R::ChangesGrant { .. }
        | R::BaseGrant { .. }
        | R::JobGrant { .. }
        | R::JobProgress { .. }
        | R::JobDone { .. }
        | R::ShrinkEnd { .. } => true,
        _ => false,
    }
}

fn is_of_targets(key: &str) -> bool {
    [TARGETS, GATEWAYS, nvme::GATEWAYS].iter().any(|kind| key.starts_with(kind))
}

fn is_bare_detach(RecordsChange { conditions, command, put, delete }: &RecordsChange) -> bool {
    matches!(command, Some(R::Detach { .. })) && conditions.is_empty() && put.is_empty() && delete.is_empty()
}

fn no_volume(name: &Name) -> ControlError {
    ControlError::NotFound { what: "volume".into(), name: name.to_string() }
}

fn innermost(request: &R) -> &R {
    match request {
        R::RecordsChange(change) => change.command.as_ref().map_or(request, innermost),
        R::Encrypt(inner) => innermost(inner),
        _ => request,
    }
}

/// The existing volume that is named by one of the changes that hypervisors may make.
fn changed_volume(request: &R) -> Option<&Name> {
    match innermost(request) {
        R::VolumeRename { name, .. } | R::VolumeToBin { name, .. } | R::VolumeExtend { name, .. } => Some(name),
        R::VolumeRevert { volume, .. } | R::SnapshotCreate { volume, .. } | R::SnapshotDelete { volume, .. } => {
            Some(volume)
        }
        R::VolumeClone { source: name, .. } | R::Attach { name, .. } | R::Detach { name, .. } => Some(&name.volume),
        _ => None,
    }
}

/// Whether a name in a hypervisor's change may mean something else after the `unapplied` requests, which precede it in
/// the log. A name has to become free before it can do so.
pub(crate) fn has_unsettled_name(request: &R, unapplied: impl FnOnce() -> Option<Vec<R>>) -> bool {
    let volume = changed_volume(request);
    let frees_it = |earlier: &R| match innermost(earlier) {
        R::VolumeRename { name, .. }
        | R::VolumeDelete { name, .. }
        | R::VolumeToBin { name, .. }
        | R::VolumeWipe { name, .. } => volume == Some(name),
        R::MirrorChange(change) => change.action.may_delete_volumes(),
        R::VolumeDeleteUnused { .. } | R::PoolRename { .. } | R::PoolDelete { .. } => true,
        _ => false,
    };
    let has_names = volume.is_some() || matches!(request, R::VolumeCreate { .. });
    has_names && unapplied().is_none_or(|all| all.iter().any(frees_it))
}

/// Refuses any caller's request that would give a hypervisor another volume, or take a disk from under its guests.
pub(super) fn check_boundaries(request: &R, state: &ClusterState) -> Verdict {
    let in_service = || {
        let hosts = state.records_below(HOSTS).filter_map(|(_, it)| serde_json::from_slice::<Host>(&it.value).ok());
        let hosts = hosts.filter(|host| !host.roles.is_empty() || host.invitation.is_some());
        hosts.filter_map(|host| Some((host.name, Confinement(host.hypervisor?))))
    };
    let reason = match innermost(request) {
        // This only fences the gateway.
        R::MoveAttachment { from, to, .. } if from == to => None,
        R::Attach { name, gateway, .. } | R::MoveAttachment { name, to: gateway, .. } => {
            Confinement::of_host(gateway, state).filter(|it| !it.has_named(&name.volume, state)).map(|it| {
                let pool = it.0.pool_name;
                format!(
                    "cannot attach {name} to {gateway}: that hypervisor serves only the volumes {pool}.* of pool \
                     {pool}; choose another gateway"
                )
            })
        }
        R::VolumeMigrate { name, pool, .. } => {
            in_service().find(|(_, it)| it.0.pool_name != *pool && it.has_named(name, state)).map(|(host, _)| {
                format!(
                    "cannot migrate volume {name} to pool {pool}: the hypervisor {host} would lose it; if no guest \
                     needs it, first give it a name that does not start with its pool's"
                )
            })
        }
        R::PoolRename { name, .. } => {
            in_service().find(|(_, it)| state.id_of_pool(name.as_str()) == Some(it.0.pool)).map(|(host, _)| {
                format!(
                    "cannot rename pool {name}: the hypervisor {host} finds its volumes by that name; remove the \
                     pool's hypervisors first"
                )
            })
        }
        _ => None,
    };
    reason.map_or(Ok(()), |reason| Err(Refusal::Outdated(ControlError::WrongState(reason))))
}
